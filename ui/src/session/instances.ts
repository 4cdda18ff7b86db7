import type { ErrorCode, InstanceBatch, Instance, InstanceAction, InstanceRequest } from '../api/generated/contract';
import { losesData } from '../domain/actions';
import { guaranteedMib } from '../domain/elastic';
import { uuidV7 } from '../domain/uuid';
import { CommandRefused, type Platform } from '../platform';
import type { DragStore } from './dragStore';
import type { ToastBody, ToastStore } from './toasts';
import type { ViewStore } from './view';

/** Instance operations shared by menus, keyboard shortcuts, buttons and drag and drop. */
export interface InstanceActions {
  /** Creates and starts an instance. On failure, shows a toast and returns false. */
  readonly create: (request: InstanceRequest, host: string | null) => Promise<boolean>;
  /**
   * Creates and starts a batch, all or nothing. On failure, the batch is rolled back, a toast is shown and the result
   * is false.
   */
  readonly createBatch: (batch: InstanceBatch) => Promise<boolean>;
  /** Runs an action on an instance, or opens a confirmation dialog if the action would lose data. */
  readonly runAction: (host: string, instance: Instance, action: InstanceAction) => Promise<void>;
}

/** How long the toast for a new batch offers the list view, from which its ports can be printed. */
const BATCH_TOAST_DURATION_MS = 15_000;

/** How long the toast for a new instance offers to open it: about as long as a small guest takes to boot. */
const CREATED_TOAST_DURATION_MS = 15_000;

const NO_ROOM_CODES: readonly ErrorCode[] = ['insufficient_memory', 'insufficient_disk', 'too_many_vcpus'];

interface Dependencies {
  readonly platform: Pick<Platform, 'call'>;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
  readonly drag: DragStore;
  /** Names another pool that has room for an instance that this one has refused. */
  readonly offerRoom: (request: InstanceRequest) => Promise<void>;
  /** Switches to the list view. */
  readonly showList: () => void;
  /** Returns the host's display name if the host is suspended, and otherwise null. */
  readonly getSuspendedHostName: (host: string) => string | null;
}

/** Returns the error toast for a failed command. Rethrows anything that is not a `CommandRefused`. */
export function describeCommandError(thrown: unknown): ToastBody {
  if (!(thrown instanceof CommandRefused)) throw thrown;
  const { error, host, requestId } = thrown;
  return { kind: 'error', error, host, requestId };
}

export function showCommandError(toasts: ToastStore, thrown: unknown): void {
  toasts.getState().show(describeCommandError(thrown));
}

function offerToOpen(toasts: ToastStore, id: string, name: string, open: () => void): void {
  const { show, dismiss } = toasts.getState();
  const run = () => {
    dismiss(toast);
    open();
  };

  const toast = show(
    { kind: 'said', message: { key: 'map.created', values: { name } } },
    {
      durationMs: CREATED_TOAST_DURATION_MS,
      action: { label: { key: 'attention.open.instance' }, run },
      isRelevant: (pool, route) => pool.places.has(id) && !(route.page === 'instance' && route.id === id),
    },
  );
}

export function createInstanceActions({ platform, toasts, view, drag, showList, getSuspendedHostName, offerRoom }: Dependencies): InstanceActions {
  return {
    create: async (request, host) => {
      const id = uuidV7();
      const pendingDrop = {
        id,
        host: host ?? '',
        name: request.spec.name || request.name_prefix,
        memoryMib: guaranteedMib(request.spec),
      };
      drag.setState((state) => ({ landings: [...state.landings, pendingDrop] }));
      const suspendedHostName = host && getSuspendedHostName(host);
      if (suspendedHostName) toasts.getState().show({ kind: 'said', message: { key: 'power.woken', values: { host: suspendedHostName } } });
      try {
        const { spec } = await platform.call('instance_create', { id, machine: host, request });
        const open = () => view.getState().navigate({ page: 'instance', id });
        // The map shows the instance booting, and the user may want to drop another template.
        if (view.getState().route.page === 'pool') offerToOpen(toasts, id, spec.name, open);
        else open();
        return true;
      } catch (thrown) {
        showCommandError(toasts, thrown);
        if (host === null && thrown instanceof CommandRefused && NO_ROOM_CODES.includes(thrown.error.code)) void offerRoom(request);
        return false;
      } finally {
        drag.setState((state) => ({ landings: state.landings.filter((drop) => drop.id !== id) }));
      }
    },
    createBatch: async (batch) => {
      try {
        const outcome = await platform.call('batch_create', { batch });
        switch (outcome.outcome) {
          case 'created': {
            const { show, dismiss } = toasts.getState();
            const run = () => {
              dismiss(toast);
              showList();
            };
            const toast = show(
              { kind: 'said', message: { key: 'start.bulk.done', values: { count: outcome.instances.length } } },
              { durationMs: BATCH_TOAST_DURATION_MS, action: { label: { key: 'start.bulk.list' }, run } },
            );
            return true;
          }
          case 'refused':
            // No reasons are needed: the form shows the placement preview and refreshes it automatically.
            toasts.getState().show({
              kind: 'refused',
              title: { key: 'start.bulk.none', values: { count: batch.ids.length } },
              reasons: [],
            });
            return false;
          case 'undone':
            toasts.getState().show({
              kind: 'undone',
              host: outcome.machine,
              error: outcome.error,
              left: outcome.left,
            });
            return false;
        }
      } catch (thrown) {
        showCommandError(toasts, thrown);
        return false;
      }
    },
    runAction: async (host, instance, action) => {
      if (losesData(instance, action)) {
        view.getState().openDialog({ kind: 'bulk_action', action, ids: [instance.id] });
        return;
      }
      try {
        await platform.call('instance_act', { machine: host, instance: instance.id, action });
      } catch (thrown) {
        showCommandError(toasts, thrown);
      }
    },
  };
}
