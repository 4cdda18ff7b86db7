// Drag-and-drop placement: previews where the dragged item fits, and starts, migrates or imports it on drop.

import type { CatalogApp, PlacementPreview, StackTemplate, Template } from '../api/generated/contract';
import { capacityFingerprint } from '../domain/pool';
import { excludeHosts } from '../domain/simulatedCapacity';
import { previewHostFor, type StackPlacement } from '../domain/stacks';
import { hostsWithoutRouteFrom } from '../domain/simulation';
import { resolveDrop, describeExclusion, describeRefusals, type DropTarget, type HostExclusion } from '../domain/placement';
import { uuidV7 } from '../domain/uuid';
import type { ImportableVm } from '../domain/vmImport';
import type { Platform } from '../platform';
import {
  IDLE_DRAG,
  type DragSource,
  type DragStore,
  type LiftedItem,
  type LiftedInstance,
  type LiftedStack,
  selectStackPreview,
  AUTO_PLACE_TARGET,
  OUTSIDE_TARGET,
} from './dragStore';
import type { ImportController } from './imports';
import { showCommandError, type InstanceActions } from './instances';
import type { PoolStore } from './pool';
import type { StackController } from './stacks';
import { offerAction, type ToastStore } from './toasts';
import type { PoolsController } from './pools';
import type { SimulationController } from './simulation';
import { toInstanceRequest } from './view';

/** Drag operations shared by the pointer, the keyboard and menus. */
export interface DragController {
  readonly lift: (template: Template, by: LiftedItem['by'], source?: DragSource) => void;
  readonly liftStack: (template: StackTemplate, by: LiftedItem['by']) => void;
  readonly liftApp: (app: CatalogApp, by: LiftedItem['by']) => void;
  readonly liftVm: (vm: ImportableVm, by: LiftedItem['by']) => void;
  readonly setTarget: (target: DropTarget) => void;
  /** Drops the item on the current target. */
  readonly drop: () => Promise<DropResult>;
  /** Abandons the drag. */
  readonly cancel: () => void;
  /** Unsubscribes from the pool. */
  readonly dispose: () => void;
}

/** During a drag, pool changes are batched for this long before the placement preview is refreshed. */
export const PREVIEW_REFRESH_MS = 250;

/** Outcome of a drop, for the caller to announce. */
export type DropResult =
  | { readonly kind: 'started'; readonly host: string }
  | { readonly kind: 'review' }
  | { readonly kind: 'refused' }
  | { readonly kind: 'cancelled' };

interface Dependencies {
  readonly platform: Pick<Platform, 'call' | 'practice'>;
  readonly pool: PoolStore;
  readonly drag: DragStore;
  readonly toasts: ToastStore;
  readonly instances: InstanceActions;
  readonly stacks: Pick<StackController, 'survey' | 'start'>;
  readonly simulation: Pick<SimulationController, 'store' | 'answers'>;
  /** Called when an existing instance is dropped on a host. */
  readonly requestMigration: (instance: string, host: string) => void;
  readonly imports: Pick<ImportController, 'excludedHosts' | 'placementRequest'>;
  /** Called when a VM of an import source is dropped on a host, or with null for automatic placement. */
  readonly reviewImport: (vm: string, host: string | null) => void;
  /** Called when a built-in app is dropped where it fits. Its form asks for passwords and folders. */
  readonly reviewApp: (app: CatalogApp, host: string) => void;
  readonly offerRoom: PoolsController['offerRoom'];
  /** Returns a host's display name. */
  readonly getHostName: (host: string) => string;
}

export function createDragController({
  platform,
  pool,
  drag,
  toasts,
  instances,
  stacks,
  simulation,
  imports,
  reviewImport,
  reviewApp,
  requestMigration,
  getHostName,
  offerRoom,
}: Dependencies): DragController {
  // The current drag's first preview request. A drop waits for it to finish.
  let pendingPreview: Promise<unknown> = Promise.resolve();
  // Fingerprint of the pool capacity on which the latest preview is based.
  let previewedCapacity: string | undefined;
  let timer: ReturnType<typeof setTimeout> | undefined;

  const startDrag = (lifted: LiftedItem) => {
    drag.setState({ ...IDLE_DRAG, lifted, target: lifted.by === 'keyboard' ? AUTO_PLACE_TARGET : OUTSIDE_TARGET });
    pendingPreview = loadPreview(lifted).catch((thrown: unknown) => {
      if (drag.getState().lifted === lifted) drag.setState(IDLE_DRAG);
      showCommandError(toasts, thrown);
    });
  };

  const loadPreview = (lifted: LiftedItem) => {
    previewedCapacity = capacityFingerprint(pool.getState().pool);
    if (lifted.kind === 'stack') return loadStackPreview(lifted);
    return lifted.importedVm === undefined ? loadInstancePreview(lifted) : loadImportPreview(lifted);
  };

  const loadStackPreview = (lifted: LiftedStack) => {
    const onUpdate = (survey: StackPlacement) => {
      if (drag.getState().lifted === lifted) drag.setState({ survey });
    };
    return stacks.survey(lifted.template, onUpdate, drag.getState().survey);
  };

  const loadInstancePreview = async (lifted: LiftedInstance) => {
    const response = await platform.call('placement_preview', { request: lifted.request, ...(lifted.source && { moves: true }) });
    if (drag.getState().lifted !== lifted) return;
    const { source } = lifted;
    const excludedHosts = source ? hostsWithoutRouteFrom(pool.getState().pool, source.from, simulation.store.getState().on) : [];
    const preview = source ? excludeHosts(simulation.answers(response, source.instance), excludedHosts) : response;
    showPreview(lifted, preview, new Map(excludedHosts.map((host) => [host, 'no_route'])));
  };

  const loadImportPreview = async (lifted: LiftedInstance) => {
    const request = imports.placementRequest([{ id: uuidV7(), spec: lifted.request.spec, host: null }], false);
    const [preview] = await platform.call('import_place', { request });
    if (preview && drag.getState().lifted === lifted) showPreview(lifted, preview, imports.excludedHosts());
  };

  const showPreview = (lifted: LiftedInstance, preview: PlacementPreview, excludedHosts: ReadonlyMap<string, HostExclusion>) => {
    const resultsByHost = new Map(preview.verdicts.map((result) => [result.machine, result]));
    drag.setState({ preview, resultsByHost, excludedHosts });
    void loadReserveViolations(lifted);
  };

  const isPreviewStale = () => capacityFingerprint(pool.getState().pool) !== previewedCapacity;
  /** Keeps the preview accurate during a long drag, since other users may change the pool meanwhile. */
  const refreshPreview = async () => {
    const { lifted, preview, survey } = drag.getState();
    try {
      // There is nothing to refresh until the first preview has arrived.
      if (lifted && (preview ?? survey) && isPreviewStale()) await loadPreview(lifted);
    } catch {
      // Keep the previous preview and retry on the next change. The host validates the drop in any case.
    }
    timer = undefined;
    // The pool may have changed again during the request.
    if (drag.getState().lifted && isPreviewStale()) scheduleRefresh();
  };
  // A busy pool changes every frame. Checking only a few times per second leaves time for rendering.
  const scheduleRefresh = () => {
    timer ??= setTimeout(() => void refreshPreview(), PREVIEW_REFRESH_MS);
  };
  const unsubscribe = pool.subscribe((state, previous) => {
    if (drag.getState().lifted && state.pool !== previous.pool) scheduleRefresh();
  });

  /** Runs after the placement preview, which the drag needs first. */
  const loadReserveViolations = async (lifted: LiftedInstance) => {
    try {
      const violations = await platform.call('placement_reserve', { request: lifted.request });
      if (drag.getState().lifted !== lifted) return;
      drag.setState({ reserveViolations: new Map(violations.map((violation) => [violation.machine, violation])) });
    } catch {
      // Reserve warnings are advisory, so the drag continues without them.
    }
  };

  const showNoValidHost = () => toasts.getState().show({ kind: 'refused', title: { key: 'drag.nowhere' }, reasons: [{ key: 'drag.nowhere.more' }] });

  const dropStack = async (lifted: LiftedStack, target: DropTarget): Promise<DropResult> => {
    // Do not wait for the other hosts if the result for the target has arrived.
    if (!selectStackPreview(drag.getState())) await pendingPreview;
    const { survey, lifted: current } = drag.getState();
    if (!survey || current !== lifted) return { kind: 'cancelled' };
    drag.setState(IDLE_DRAG);
    const host = previewHostFor(survey, target);
    if (host === undefined) {
      showNoValidHost();
      return { kind: 'refused' };
    }
    if (pool.getState().pool.hosts.get(host)?.link.state !== 'connected') {
      const values = { host: getHostName(host) };
      toasts.getState().show({ kind: 'refused', title: { key: 'drag.refused', values }, reasons: [{ key: 'refusal.unreachable', values }] });
      return { kind: 'refused' };
    }
    const started = await stacks.start(lifted.template, host, survey.previews.get(host));
    return started ? { kind: 'started', host } : { kind: 'refused' };
  };

  /** A VM that does not fit may still do so with another network, storage pool or size, so the review is offered. */
  const dropVm = (vm: string, preview: PlacementPreview, target: DropTarget): DropResult => {
    const outcome = resolveDrop(preview, target);
    const host = target.kind === 'machine' ? target.id : null;
    const exclusion = imports.excludedHosts().get(host ?? '');
    if (host === null || (!exclusion && outcome.kind !== 'refused')) {
      reviewImport(vm, host);
      return { kind: 'review' };
    }
    const hostName = getHostName(host);
    const refusals = outcome.kind === 'refused' ? describeRefusals(outcome.refusals, hostName, pool.getState().pool.hosts.get(outcome.host)) : [];
    const title = { key: 'import.refused', values: { host: hostName } } as const;
    if (exclusion) toasts.getState().show({ kind: 'refused', title, reasons: [describeExclusion(exclusion)] });
    else offerAction(toasts, { kind: 'refused', title, reasons: refusals }, { label: { key: 'import.refused.review' }, run: () => reviewImport(vm, host) });
    return { kind: 'refused' };
  };

  const drop = async (): Promise<DropResult> => {
    const { lifted, target } = drag.getState();
    if (!lifted) return { kind: 'cancelled' };
    if (target.kind === 'outside') {
      drag.setState(IDLE_DRAG);
      return { kind: 'cancelled' };
    }
    if (lifted.kind === 'stack') return dropStack(lifted, target);
    await pendingPreview;
    const { preview } = drag.getState();
    if (!preview || drag.getState().lifted !== lifted) return { kind: 'cancelled' };
    drag.setState(IDLE_DRAG);
    if (lifted.importedVm !== undefined) return dropVm(lifted.importedVm, preview, target);
    const { source } = lifted;
    const isSimulating = simulation.store.getState().on;
    // Dropping an instance on its own host does nothing, except in a simulation, where it cancels the simulated
    // migration.
    if (source && (target.kind === 'water' || (target.id === source.from && !isSimulating))) return { kind: 'cancelled' };
    const outcome = resolveDrop(preview, target);
    if (outcome.kind === 'refused' || outcome.kind === 'nowhere_fits') {
      const refusing = preview.verdicts.filter(({ machine }) => outcome.kind === 'nowhere_fits' || machine === outcome.host);
      platform.practice?.noteRefusedDrop(lifted.request.name_prefix, refusing);
      if (preview.best === null && !source && !lifted.app && !isSimulating) void offerRoom(lifted.request);
    }
    switch (outcome.kind) {
      case 'cancelled':
        return { kind: 'cancelled' };
      case 'create': {
        if (source) {
          requestMigration(source.instance, outcome.host);
          return { kind: 'cancelled' };
        }
        if (isSimulating) {
          // A user who is simulating does not expect a real instance to be created.
          toasts.getState().show({ kind: 'refused', title: { key: 'simulation.no_start' }, reasons: [{ key: 'simulation.no_start.more' }] });
          return { kind: 'refused' };
        }
        if (lifted.app) {
          reviewApp(lifted.app, outcome.host);
          return { kind: 'review' };
        }
        const started = await instances.create(lifted.request, outcome.host);
        return started ? { kind: 'started', host: outcome.host } : { kind: 'refused' };
      }
      case 'refused': {
        const hostName = getHostName(outcome.host);
        toasts.getState().show({
          kind: 'refused',
          title: { key: source ? 'drag.refused.migration' : 'drag.refused', values: { host: hostName } },
          reasons: describeRefusals(outcome.refusals, hostName, pool.getState().pool.hosts.get(outcome.host)),
        });
        return { kind: 'refused' };
      }
      case 'nowhere_fits':
        showNoValidHost();
        return { kind: 'refused' };
    }
  };

  return {
    lift: (template, by, source) => startDrag({ kind: 'instance', template, request: toInstanceRequest(template), by, source }),
    liftStack: (template, by) => startDrag({ kind: 'stack', template, by }),
    liftApp: (app, by) => {
      const template = { id: app.app.name, title: app.title, name_prefix: app.app.name, spec: app.spec, catalogue: null };
      startDrag({ kind: 'instance', template, request: toInstanceRequest(template), by, source: undefined, app });
    },
    liftVm: ({ id, name, spec }, by) => {
      const template = { id: spec.hardware?.os ?? '', title: name, name_prefix: spec.name, spec, catalogue: null };
      startDrag({ kind: 'instance', template, request: toInstanceRequest(template), by, source: undefined, importedVm: id });
    },
    setTarget: (target) => {
      const current = drag.getState().target;
      const isSameTarget = current.kind === target.kind && (current.kind !== 'machine' || target.kind !== 'machine' || current.id === target.id);
      if (!isSameTarget) drag.setState({ target });
    },
    drop,
    cancel: () => drag.setState(IDLE_DRAG),
    dispose: () => {
      unsubscribe();
      clearTimeout(timer);
    },
  };
}
