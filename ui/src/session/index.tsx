// The session: creates the UI's stores and controllers, routes backend events to them, and provides them to
// components.

import { createContext, useContext, useMemo, type ReactNode } from 'react';
import i18next from 'i18next';
import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { InstallStatus, InitialState, Settings } from '../api/generated/contract';
import { hostDisplayName } from '../domain/displayNames';
import type { Gated, PlatformFeature } from '../domain/platformFeatures';
import { isVmFile } from '../domain/vmImport';
import { warnBeforeLeaving, type Platform } from '../platform';
import { ClockContext } from '../primitives/useNow';
import { createActivityStore, type ActivityStore } from './activity';
import { watchHealthAlerts } from './alerts';
import { createBackupMonitor, type BackupMonitor } from './backupMonitor';
import { createRestoreTracker, type RestoreTracker } from './backups';
import { saveBrowserSettings } from './browserSettings';
import { ConsoleServicesContext, type ConsoleServices } from './consoleServices';
import { createDragStore, type DragStore } from './dragStore';
import { createDragController, type DragController } from './dragController';
import { createImageUploadController, type ImageUploadController } from './imageUploads';
import { createImportController, type ImportController } from './imports';
import { watchIncidents, type IncidentStore } from './incidents';
import { createInstanceActions, showCommandError, type InstanceActions } from './instances';
import { createLayoutController, showAlerts, type LayoutController } from './layout';
import { createPlanController, type PlanController } from './plans';
import { scheduleOnNextFrame, createPoolFeed, type PoolStore } from './pool';
import { createPoolsController, type PoolsController } from './pools';
import { createProtectionChecker, type ProtectionChecker } from './protectionChecks';
import { watchRecovery, type RecoveryStore } from './recovery';
import { watchFailovers } from './failoverToasts';
import { watchReturningHosts } from './failbackToasts';
import { createExportController, type ExportController } from './exports';
import { findInstanceAtPoint, createUploadController, type UploadController } from './uploads';
import { createServiceTracker, type ServiceTracker } from './services';
import { createSettingsController, poolSettingsOf, type SettingsController } from './settings';
import { createSignedInUser, type SignedInUser } from './signedInUser';
import { createStackController, type StackController } from './stacks';
import { isComposeFile, mayBeFolder } from '../domain/apps';
import { openDroppedProject } from './apps';
import { createTaskFeed, type TaskFeed } from './tasks';
import { isTemplateFile, openTemplateFile, createTemplateStore, keepTemplatesFitted, type TemplateStore } from './templates';
import { createToastStore, type ToastStore } from './toasts';
import { createPointerTracker, type PointerTracker } from './pointerTracker';
import { createSimulationController, type SimulationController } from './simulation';
import { createUpdateChecker, type UpdateChecker } from './updates';
import { createUpgradeCheck } from './upgradeNotice';
import { createViewStore, type ViewStore } from './view';

/** All state of the UI, created once at startup. Contains stores and actions, never markup. */
export interface Session {
  readonly platform: Platform;
  /** Whether the platform has a feature. Undefined stands for what needs none. */
  readonly supports: (feature: PlatformFeature | undefined) => boolean;
  /** Returns the entries whose features the platform has. */
  readonly supported: <Entry extends object>(entries: readonly Gated<Entry>[]) => Entry[];
  /** Version of the app and of its bundled host-runner; empty if unknown. */
  readonly version: string;
  readonly signedInUser: SignedInUser['store'];
  readonly pool: PoolStore;
  /** The window's other pools. */
  readonly pools: PoolsController;
  readonly activity: ActivityStore;
  readonly tasks: TaskFeed;
  readonly templates: TemplateStore;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
  readonly layout: LayoutController;
  readonly drag: DragStore;
  /** Pointer position during a drag. */
  readonly pointer: PointerTracker;
  readonly settings: SettingsController;
  /** Checks for new releases of the app. */
  readonly updates: UpdateChecker;
  readonly instances: InstanceActions;
  readonly stacks: StackController;
  readonly services: ServiceTracker;
  readonly backups: BackupMonitor;
  readonly restores: RestoreTracker;
  /** Verifies that a change cost no more protection than announced. */
  readonly protection: ProtectionChecker;
  readonly dragController: DragController;
  readonly plans: PlanController;
  /** Simulated migrations. */
  readonly simulation: SimulationController;
  readonly uploads: UploadController;
  readonly imageUploads: ImageUploadController;
  readonly exports: ExportController;
  readonly imports: ImportController;
  /** The latest progress report of an agent installation on a host that is being added. */
  readonly installProgress: UseBoundStore<StoreApi<{ readonly status: InstallStatus | undefined }>>;
  /** Whether the pool could recover from the failure of any single host. */
  readonly recovery: RecoveryStore;
  readonly incidents: IncidentStore;
  /** Unsubscribes from the backend and stops all watchers. */
  readonly dispose: () => void;
}

/** Creates the stores and subscribes to the platform. `initialState` is shown until the first reload completes. */
export function startSession(platform: Platform, settings: Settings, initialState?: InitialState): Session {
  const supports = (feature: PlatformFeature | undefined) =>
    feature === 'lessons' ? platform.practice !== undefined : feature === undefined || platform.missingFeatures?.has(feature) !== true;
  const feed = createPoolFeed(platform, scheduleOnNextFrame, initialState?.picture);
  const activity = createActivityStore(platform);
  const templates = createTemplateStore(platform, initialState?.templates);
  const stopFittingTemplates = keepTemplatesFitted(templates, feed.store);
  const toasts = createToastStore();
  const pools = createPoolsController(platform, toasts);
  const tasks = createTaskFeed({ platform, pool: feed.store, toasts });
  const settingsController = createSettingsController((changed, change) => {
    // Many people share a web console, each with their own theme and language.
    const staysInBrowser = platform.account !== undefined && !Object.keys(change).some((key) => key in poolSettingsOf(changed));
    return staysInBrowser ? saveBrowserSettings(changed) : platform.call('settings_set', { settings: changed });
  }, settings);
  const reloadPoolSettings = async () => {
    const shared = await platform.call('window_open', {}).then(
      (state) => poolSettingsOf(state.settings),
      () => undefined,
    );
    settingsController.store.setState((state) => ({ settings: { ...state.settings, ...shared } }));
  };
  const imageUploads = createImageUploadController(platform);
  const view = createViewStore();
  const drag = createDragStore();
  const showList = () => view.getState().navigate({ page: 'instances' });
  const getHostName = (id: string) => {
    const host = feed.store.getState().pool.hosts.get(id);
    return host ? hostDisplayName(host, i18next.t('host.this_computer.within')) : id;
  };
  const getSuspendedHostName = (id: string) => (feed.store.getState().pool.hosts.get(id)?.asleep ? getHostName(id) : null);
  const instances = createInstanceActions({ platform, toasts, view, drag, showList, getSuspendedHostName, offerRoom: pools.offerRoom });
  const simulation = createSimulationController({ platform, pool: feed.store, view, settings: settingsController.store, toasts });
  const stacks = createStackController({ platform, pool: feed.store, drag, toasts, view, simulation });
  const services = createServiceTracker(feed.store);
  const backups = createBackupMonitor(platform, feed.store);
  const restores = createRestoreTracker(platform, toasts);
  const layout = createLayoutController(platform, settingsController);
  const protection = createProtectionChecker({
    platform,
    pool: feed.store,
    toasts,
    showAlerts: () => showAlerts({ settings: settingsController, layout, view }),
  });
  const signedInUser = createSignedInUser(platform.account);
  const reloadAll = () => {
    void signedInUser.load();
    void feed.reload();
    void pools.reload();
    tasks.reload();
    void templates.getState().reload();
    if (supports('images')) void stacks.reload();
    // On failure the activity log stays empty; the pool's connection status is the more useful error.
    if (supports('tasks'))
      activity
        .getState()
        .reload()
        .catch(() => undefined);
  };
  const requestMigration = (id: string, to: string) => {
    if (simulation.store.getState().on) simulation.setDestination(id, to);
    else view.getState().openDialog({ kind: 'migrate', id, to });
  };
  const imports = createImportController({ platform, pool: feed.store, tasks, toasts, view });
  // Only this page has the files of an unfinished upload, whether it runs or is paused.
  const stopLeaveWarning = warnBeforeLeaving(() => {
    const importRequest = imports.store.getState().upload?.request;
    return imageUploads.store.getState().uploads.size > 0 || (importRequest !== undefined && 'browserFiles' in importRequest);
  });
  const reviewImport = (vm: string, host: string | null) => view.getState().openDialog({ kind: 'import_review', vms: [vm], host });
  const dragActions = createDragController({
    platform,
    pool: feed.store,
    drag,
    toasts,
    instances,
    stacks,
    simulation,
    imports,
    reviewImport,
    reviewApp: ({ app, size }, host) => view.getState().openDialog({ kind: 'new_app', dropped: app, size, host }),
    requestMigration,
    getHostName,
    offerRoom: pools.offerRoom,
  });
  const plans = createPlanController({ platform, pool: feed.store, view });
  const recovery = watchRecovery(platform, feed.store);
  const alerts = watchHealthAlerts({ platform, pool: feed.store, getHostName });
  const incidents = watchIncidents(platform, feed.store);
  const failovers = watchFailovers({
    pool: feed.store,
    incidents: incidents.store,
    toasts,
    getHostName,
    words: () => ({ t: (key, values) => i18next.t(key, { ...values }), locale: i18next.language }),
  });
  const failbacks = watchReturningHosts({ pool: feed.store, toasts, view, getHostName });
  const uploads = createUploadController({ platform, pool: feed.store, toasts });
  const installProgress = create<{ readonly status: InstallStatus | undefined }>(() => ({ status: undefined }));
  const handleFileDrop = (path: string, x: number, y: number) => {
    const instanceId = findInstanceAtPoint(x, y);
    const { dialog, openDialog, isPracticeOpen } = view.getState();
    // The file was dropped on the practice pool, which hides this one.
    if (isPracticeOpen) return;
    // Do not replace an open dialog, which would discard the user's input.
    if (dialog && dialog.kind !== 'add_image' && dialog.kind !== 'import_source') return;
    if (instanceId !== undefined && !dialog) void uploads.start(instanceId, path);
    else if (dialog?.kind === 'import_source' || (!dialog && isVmFile(path))) openDialog({ kind: 'import_source', file: path });
    else if (isTemplateFile(path)) void openTemplateFile({ platform, toasts, view }, path);
    else if (!dialog && (isComposeFile(path) || mayBeFolder(path))) void openDroppedProject({ platform, toasts, view }, path, x, y);
    else openDialog({ kind: 'add_image', source: path });
  };
  const checkForUpgrade = createUpgradeCheck(platform, toasts, initialState?.version);
  // An upgrade restarts the backend, so its version can differ only after a disconnection.
  let hasDisconnected = false;
  const unsubscribe = platform.subscribe({
    onEvent: (event) => {
      switch (event.kind) {
        case 'pool':
          feed.handleDelta(event.change);
          break;
        case 'activity':
          activity.getState().add(event.entry);
          break;
        case 'task':
          tasks.handleEvent(event.placed);
          break;
        case 'file_dropped':
          handleFileDrop(event.path, event.x, event.y);
          break;
        case 'installing':
          installProgress.setState({ status: event.installing });
          break;
        case 'file_sending':
          uploads.handleStatus(event.sending);
          break;
        case 'read_again':
          reloadAll();
          imageUploads.resumeFailed();
          if (hasDisconnected) void checkForUpgrade();
          break;
        case 'shared_records':
          void templates.getState().reload();
          void reloadPoolSettings();
          break;
      }
    },
    onDisconnect: () => {
      hasDisconnected = true;
      feed.handleDisconnect();
    },
  });
  return {
    platform,
    supports,
    supported: (entries) => entries.filter(({ needs }) => supports(needs)),
    version: initialState?.version ?? '',
    signedInUser: signedInUser.store,
    pool: feed.store,
    pools,
    activity,
    tasks,
    templates,
    toasts,
    view,
    layout,
    drag,
    pointer: createPointerTracker(),
    settings: settingsController,
    updates: createUpdateChecker(platform, settingsController),
    instances,
    stacks,
    services,
    backups,
    restores,
    protection,
    dragController: dragActions,
    plans,
    simulation,
    uploads,
    imageUploads,
    exports: createExportController({ platform, toasts, view }),
    imports,
    installProgress,
    recovery: recovery.store,
    incidents: incidents.store,
    dispose: () => {
      unsubscribe();
      stopFittingTemplates();
      stopLeaveWarning();
      tasks.dispose();
      imports.dispose();
      dragActions.dispose();
      plans.dispose();
      simulation.dispose();
      recovery.dispose();
      alerts.dispose();
      incidents.dispose();
      failovers.dispose();
      failbacks.dispose();
      services.dispose();
      backups.dispose();
      restores.dispose();
      protection.dispose();
    },
  };
}

const SessionContext = createContext<Session | undefined>(undefined);

/** Provides the session to descendant components. */
export function SessionProvider({ session, children }: { session: Session; children: ReactNode }) {
  const consoleServices = useMemo(() => createConsoleServices(session), [session]);
  return (
    <SessionContext value={session}>
      <ClockContext value={session.platform.clock}>
        <ConsoleServicesContext value={consoleServices}>{children}</ConsoleServicesContext>
      </ClockContext>
    </SessionContext>
  );
}

function createConsoleServices({ platform, settings, toasts, view }: Session): ConsoleServices {
  return {
    platform,
    settings: settings.store,
    setFontSize: (px) => void settings.update({ console_text_px: px }).catch((thrown: unknown) => showCommandError(toasts, thrown)),
    focusRequest: {
      subscribe: view.subscribe,
      isPending: () => view.getState().consoleFocusRequested,
      clear: () => view.getState().clearConsoleFocusRequest(),
    },
  };
}

/** Returns the session of the enclosing `SessionProvider`. */
export function useSession(): Session {
  const session = useContext(SessionContext);
  if (!session) throw new Error('useSession must be used within a SessionProvider');
  return session;
}
