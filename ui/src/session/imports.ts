// The open import source: its upload, its VMs and the imports started from it. A password lives only in this store.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type {
  ApiError,
  ImportPlacementRequest,
  ImportSource,
  ImportUpload,
  InstanceSpec,
  PlacedImport,
  PlacedTask,
  PlannedImport,
  StartImport,
  Task,
} from '../api/generated/contract';
import type { HostExclusion } from '../domain/placement';
import { poolPanelOf } from '../domain/route';
import { findExcludedHosts, importPhaseOf, importTasksByInstance, isSameSource, type SourceListing } from '../domain/vmImport';
import { toCommandRefused, type Platform } from '../platform/platform';
import { uploadNextChunk } from './browserUpload';
import type { PoolStore } from './pool';
import type { TaskFeed } from './tasks';
import { offerAction, type ToastBody, type ToastStore } from './toasts';
import type { ViewStore } from './view';

/** Files on this computer, and the host to upload them to. */
export type UploadRequest = { readonly host: string } & ({ readonly folder: string; readonly files: string[] } | { readonly browserFiles: readonly File[] });

/** An upload, until the host has listed its VMs. */
export interface SourceUpload {
  readonly request: UploadRequest;
  readonly progress: ImportUpload | undefined;
  readonly isRunning: boolean;
  readonly error: ApiError | undefined;
}

interface StartedImport {
  readonly id: string;
  readonly host: string;
  readonly spec: InstanceSpec | undefined;
}

export interface ImportState {
  readonly upload: SourceUpload | undefined;
  readonly listing: SourceListing | undefined;
  /** The latest import of each of the listed VMs, by the VM's ID. */
  readonly started: ReadonlyMap<string, StartedImport>;
}

export interface ImportController {
  readonly store: UseBoundStore<StoreApi<ImportState>>;
  /** Shows the open source, or asks for one. */
  readonly open: () => void;
  /** Lists the VMs of a source without opening it. */
  readonly scan: (host: string, source: ImportSource) => Promise<SourceListing>;
  /** Opens a source beside the map, in place of the previous one. */
  readonly show: (listing: SourceListing) => Promise<void>;
  /** Lists the open source's VMs again. */
  readonly refresh: () => Promise<void>;
  /** Starts or resumes an upload, and opens it as the source once it is complete. */
  readonly upload: (request: UploadRequest) => void;
  readonly pauseUpload: () => void;
  /** Stops the upload and deletes it from the host. */
  readonly cancelUpload: () => void;
  /** Forgets the source and its password. Imports continue, and an upload can be resumed until the host expires it. */
  readonly close: () => void;
  readonly excludedHosts: () => ReadonlyMap<string, HostExclusion>;
  /** Builds the placement request for VMs of the open source. */
  readonly placementRequest: (vms: PlannedImport[], isCumulative: boolean) => ImportPlacementRequest;
  /** Starts or resumes an import. */
  readonly start: (host: string, id: string, request: StartImport) => Promise<void>;
  /** Starts several imports, and returns the errors of those that have not started, by ID. */
  readonly startAll: (imports: PlacedImport[]) => Promise<ReadonlyMap<string, ApiError>>;
  /** Retries a failed import, first asking for the login if the host needs it again. */
  readonly retry: (placed: PlacedTask) => Promise<void>;
  readonly dispose: () => void;
}

interface Dependencies {
  readonly platform: Pick<Platform, 'call' | 'uploadChunk'>;
  readonly pool: PoolStore;
  readonly tasks: TaskFeed;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
}

const CLOSED: ImportState = { upload: undefined, listing: undefined, started: new Map() };

/** Keeps a placement request below the backend's size limit. */
const RUNNING_IMPORTS_MAX = 50;

/** An upload or an import ends while the user is doing something else. */
const DONE_TOAST_DURATION_MS = 30_000;

export function createImportController({ platform, pool, tasks, toasts, view }: Dependencies): ImportController {
  const store = create<ImportState>(() => CLOSED);
  const importTasks = () => importTasksByInstance(tasks.store.getState().tasks);
  const showTray = () => view.getState().navigate({ page: 'pool', panel: 'import' });
  const isTrayShown = () => poolPanelOf(view.getState().route) === 'import';
  const notifyUnlessShown = (body: ToastBody) => {
    if (!isTrayShown()) offerAction(toasts, body, { label: { key: 'import.show' }, run: showTray }, DONE_TOAST_DURATION_MS);
  };
  const scan = async (host: string, source: ImportSource) => ({ host, source, vms: await platform.call('import_scan', { host, source }) });
  // The host deletes an unused upload after a day in any case.
  const discardUpload = (host: string, upload: string) => void platform.call('import_upload_discard', { host, upload }).catch(() => undefined);

  /** Finds the imports that were started from a source earlier, also before the app was restarted. */
  const findStarted = async ({ source, host: reader }: SourceListing) => {
    const found = await Promise.all(
      [...importTasks()].map(async ([id, { machine: host }]) => {
        const request = await platform.call('import_request_get', { id }).catch(() => null);
        const isFromSource = request !== null && isSameSource(request.source, source) && (source.server !== undefined || host === reader);
        return isFromSource ? [[request.vm, { id, host, spec: request.spec }] as const] : [];
      }),
    );
    return new Map(found.flat());
  };

  const runUpload = async (request: UploadRequest) => {
    const previous = store.getState().upload;
    let own: SourceUpload = { request, progress: previous?.request === request ? previous.progress : undefined, isRunning: true, error: undefined };
    // Pausing, cancelling and opening another source all replace the upload in the store.
    const isCurrent = () => store.getState().upload === own;
    const update = (change: Partial<SourceUpload>) => {
      own = { ...own, ...change };
      store.setState({ ...CLOSED, upload: own });
    };
    update({});
    try {
      let progress: ImportUpload;
      do {
        progress = await ('browserFiles' in request
          ? uploadNextChunk(platform, { host: request.host, purpose: 'import', files: request.browserFiles }, isCurrent)
          : platform.call('import_upload', request));
        if (!isCurrent()) return;
        update({ progress });
      } while (!progress.is_complete);
      const listing = await scan(request.host, { kind: 'upload', upload: progress.id });
      const started = await findStarted(listing);
      if (!isCurrent()) return;
      store.setState({ upload: undefined, listing, started });
      notifyUnlessShown({ kind: 'said', message: { key: 'import.upload.done' } });
    } catch (thrown) {
      if (!isCurrent()) return;
      const { error, host, requestId } = toCommandRefused(thrown, '');
      update({ isRunning: false, error });
      notifyUnlessShown({ kind: 'error', error, host, requestId });
    }
  };

  const close = () => {
    store.setState(CLOSED);
    if (isTrayShown()) view.getState().navigate({ page: 'pool' });
  };

  const excludedHosts = () => {
    const { listing } = store.getState();
    return listing ? findExcludedHosts(pool.getState().pool.hosts, listing) : new Map<string, HostExclusion>();
  };

  const recordStart = ({ host, id, request }: PlacedImport, task: Task) => {
    const { listing, started } = store.getState();
    if (listing && isSameSource(listing.source, request.source))
      store.setState({ started: new Map(started).set(request.vm, { id, host, spec: request.spec }) });
    tasks.handleEvent({ machine: host, task });
  };

  /** Frees the host's disk as soon as nothing in the upload is left to import. */
  const discardImportedUpload = () => {
    const { listing, started } = store.getState();
    const known = importTasks();
    if (listing?.source.upload === undefined || !listing.vms.every(({ id }) => known.get(started.get(id)?.id ?? '')?.task.state === 'succeeded')) return;
    discardUpload(listing.host, listing.source.upload);
  };

  const unsubscribe = tasks.store.subscribe((state, previous) => {
    for (const [id, { task }] of importTasksByInstance(state.tasks)) {
      if (task.state !== 'succeeded' || previous.tasks.get(task.id)?.task.state !== 'running') continue;
      const action = { label: { key: 'attention.open.instance' }, run: () => view.getState().navigate({ page: 'instance', id }) } as const;
      offerAction(toasts, { kind: 'said', message: { key: 'import.done.toast', values: { name: task.target.name } } }, action, DONE_TOAST_DURATION_MS);
      discardImportedUpload();
    }
  });

  return {
    store,
    open: () => {
      const { listing, upload } = store.getState();
      if ((listing ?? upload) && !isTrayShown()) showTray();
      else view.getState().openDialog({ kind: 'import_source' });
    },
    scan,
    show: async (listing) => {
      store.setState({ upload: undefined, listing, started: await findStarted(listing) });
      showTray();
    },
    refresh: async () => {
      const { listing } = store.getState();
      if (!listing) return;
      const refreshed = await scan(listing.host, listing.source);
      if (store.getState().listing === listing) store.setState({ listing: refreshed });
    },
    upload: (request) => {
      void runUpload(request);
      showTray();
    },
    pauseUpload: () => store.setState(({ upload }) => ({ upload: upload && { ...upload, isRunning: false } })),
    cancelUpload: () => {
      const { upload } = store.getState();
      if (upload?.progress) discardUpload(upload.request.host, upload.progress.id);
      close();
    },
    close,
    excludedHosts,
    placementRequest: (vms, isCumulative) => {
      const [known, excluded, current] = [importTasks(), excludedHosts(), pool.getState().pool];
      const isCounted = (id: string) => importPhaseOf(known.get(id), current) === 'running' && !vms.some((vm) => vm.id === id);
      const running = [...store.getState().started.values()].flatMap(({ id, host, spec }) => (spec && isCounted(id) ? [{ id, host, spec }] : []));
      return { running: running.slice(-RUNNING_IMPORTS_MAX), vms, hosts: current.order.filter((id) => !excluded.has(id)), is_cumulative: isCumulative };
    },
    start: async (host, id, request) => recordStart({ host, id, request }, await platform.call('import_start', { host, id, request })),
    startAll: async (imports) => {
      const outcomes = await platform.call('imports_start', { imports });

      const errors = new Map<string, ApiError>();
      for (const [index, placed] of imports.entries()) {
        const result = outcomes[index];
        if (result?.outcome === 'started') recordStart(placed, result.task);
        else if (result) errors.set(placed.id, result.error);
      }
      return errors;
    },
    retry: async (placed) => {
      const { can_retry: canRetry, error, target } = placed.task;
      if (canRetry && error?.code !== 'authentication_failed') await tasks.control(placed, 'retry');
      else view.getState().openDialog({ kind: 'import_resume', host: placed.machine, id: target.instance ?? '', name: target.name });
    },
    dispose: () => {
      unsubscribe();
      store.setState(CLOSED);
    },
  };
}
