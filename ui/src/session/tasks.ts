// The tasks of all hosts: listed whenever the connected hosts change, and updated from events in between.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { ApiError, HostOutcome, PlacedTask, TaskAction } from '../api/generated/contract';
import type { Pool } from '../domain/pool';
import { withTaskList, withTasks, type TasksById } from '../domain/tasks';
import { toCommandRefused, type Platform } from '../platform/platform';
import { showCommandError } from './instances';
import type { PoolStore } from './pool';
import type { ToastStore } from './toasts';

export interface TasksState {
  readonly tasks: TasksById;
  readonly isLoaded: boolean;
  /** Why the last listing failed as a whole. */
  readonly error: ApiError | undefined;
  /** The connected hosts that could not list their tasks. */
  readonly failedHosts: readonly HostOutcome[];
}

export interface TaskFeed {
  readonly store: UseBoundStore<StoreApi<TasksState>>;
  readonly handleEvent: (placed: PlacedTask) => void;
  readonly reload: () => void;
  /** Cancels, retries or dismisses a task. The result arrives as an event, and a refusal as a toast. */
  readonly control: (placed: PlacedTask, action: TaskAction) => Promise<void>;
  readonly dispose: () => void;
}

/** Minimum pause between listings, because hundreds of hosts connect one by one at startup. */
const RELOAD_PAUSE_MS = 1000;

/** Changes whenever a host connects, reconnects or disconnects. */
function connectionsFingerprint({ hosts }: Pool): string {
  return [...hosts.values()].map(({ id, link }) => (link.state === 'connected' ? `${id}@${link.since}` : '')).join();
}

export function createTaskFeed({
  platform,
  pool,
  toasts,
}: {
  platform: Pick<Platform, 'call' | 'missingFeatures'>;
  pool: PoolStore;
  toasts: ToastStore;
}): TaskFeed {
  const store = create<TasksState>(() => ({ tasks: new Map(), isLoaded: false, error: undefined, failedHosts: [] }));
  let listedFor: string | undefined;
  /** Set while a listing is in flight, which may predate these events. */
  let eventsDuringListing: PlacedTask[] | undefined;
  let pause: ReturnType<typeof setTimeout> | undefined;
  let isDisposed = false;

  const listIfStale = async () => {
    const { pool: current, read } = pool.getState();
    if (platform.missingFeatures?.has('tasks')) return;
    if (!read || isDisposed || eventsDuringListing || pause !== undefined) return;
    const fingerprint = connectionsFingerprint(current);
    if (fingerprint === listedFor) return;
    listedFor = fingerprint;
    const events: PlacedTask[] = (eventsDuringListing = []);
    try {
      const list = await platform.call('tasks_list', {});
      const failedHosts = list.machines.filter(({ error }) => error !== null);
      store.setState(({ tasks }) => ({ tasks: withTasks(withTaskList(tasks, list), events), isLoaded: true, error: undefined, failedHosts }));
    } catch (thrown) {
      store.setState({ isLoaded: true, error: toCommandRefused(thrown, '').error });
    }
    eventsDuringListing = undefined;
    pause = setTimeout(() => {
      pause = undefined;
      void listIfStale();
    }, RELOAD_PAUSE_MS);
  };
  const unsubscribe = pool.subscribe(() => void listIfStale());

  return {
    store,
    handleEvent: (placed) => {
      eventsDuringListing?.push(placed);
      store.setState(({ tasks }) => ({ tasks: withTasks(tasks, [placed]) }));
    },
    reload: () => {
      listedFor = undefined;
      void listIfStale();
    },
    control: async ({ machine, task }, action) => {
      try {
        await platform.call('task_control', { machine, task: task.id, action });
        // A backup may wait behind others before its task changes.
        if (action === 'retry') toasts.getState().show({ kind: 'said', message: { key: 'task.retry.requested' } });
      } catch (thrown) {
        showCommandError(toasts, thrown);
      }
    },
    dispose: () => {
      isDisposed = true;
      unsubscribe();
      clearTimeout(pause);
    },
  };
}
