// Stack templates, placement previews for stacks, and starting a stack.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { StackPlan, StackTemplate } from '../api/generated/contract';
import { findHostByAgentId } from '../domain/migration';
import { listHostGroups, type StackPreviewResult, asStackError, type StackPlacement, chooseStackPlacement } from '../domain/stacks';
import { uuidV7 } from '../domain/uuid';
import { CommandRefused, type Platform } from '../platform';
import type { DragStore, PendingDrop } from './dragStore';
import { showCommandError } from './instances';
import type { PoolStore } from './pool';
import type { ToastStore } from './toasts';
import type { SimulationController } from './simulation';
import type { ViewStore } from './view';

export interface StacksState {
  /** The built-in stack templates. */
  readonly templates: readonly StackTemplate[];
}

/** Stack operations shared by drag and drop and the start dialog. */
export interface StackController {
  readonly store: UseBoundStore<StoreApi<StacksState>>;
  readonly reload: () => Promise<void>;
  /**
   * Previews a template's placement on each host group, calling `onUpdate` as results arrive. Results from `previous`
   * are used until replaced.
   */
  readonly survey: (template: StackTemplate, onUpdate: (survey: StackPlacement) => void, previous?: StackPlacement) => Promise<void>;
  /**
   * Starts a stack through the given host, unless the preview was already refused. On failure, shows a toast and
   * returns false.
   */
  readonly start: (template: StackTemplate, host: string, preview: StackPreviewResult | undefined) => Promise<boolean>;
}

/** How long the toast offers to undo the start. */
const UNDO_TOAST_DURATION_MS = 15_000;

interface Dependencies {
  readonly platform: Pick<Platform, 'call'>;
  readonly pool: PoolStore;
  readonly drag: DragStore;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
  readonly simulation: Pick<SimulationController, 'store'>;
}

export function createStackController({ platform, pool, drag, toasts, view, simulation }: Dependencies): StackController {
  const store = create<StacksState>(() => ({ templates: [] }));
  const { show, dismiss } = toasts.getState();

  const toPreviewResult = async (request: Promise<StackPlan>): Promise<StackPreviewResult> => {
    try {
      return { kind: 'fits', plan: await request };
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      return { kind: 'refused', error: asStackError(thrown.error), requestId: thrown.requestId };
    }
  };

  const undoStart = async (host: string, name: string) => {
    try {
      await platform.call('delete_stack', { host, name });
      show({ kind: 'said', message: { key: 'stacks.deleted', values: { name } } });
    } catch (thrown) {
      showCommandError(toasts, thrown);
    }
  };

  /** Starts the stack, and shows its planned members as pending on the map until the host responds. */
  const submitStack = async (template: StackTemplate, host: string, plan: StackPlan | undefined) => {
    const pendingDrops = (plan?.members ?? []).map(({ name, memory_mib: memoryMib, machine: host }): PendingDrop => ({
      id: uuidV7(),
      host: findHostByAgentId(pool.getState().pool, host)?.id ?? '',
      name,
      memoryMib,
    }));
    drag.setState((state) => ({ landings: [...state.landings, ...pendingDrops] }));
    try {
      return await toPreviewResult(platform.call('stack_start', { machine: host, template }));
    } finally {
      drag.setState((state) => ({ landings: state.landings.filter((drop) => !pendingDrops.includes(drop)) }));
    }
  };

  return {
    store,
    reload: async () => {
      try {
        store.setState({ templates: await platform.call('stack_templates', {}) });
      } catch {
        // These come from the same source as the instance templates, whose list already shows load failures.
      }
    },
    survey: async (template, onUpdate, previous) => {
      const hostGroups = listHostGroups(pool.getState().pool);
      const connectedHosts = new Set(hostGroups.flat().map(({ id }) => id));
      const previews = new Map([...(previous?.previews ?? [])].filter(([id]) => connectedHosts.has(id)));
      const publish = () => onUpdate(chooseStackPlacement(hostGroups, new Map(previews)));
      publish();
      await Promise.all(
        hostGroups.map(async (group) => {
          const preview = await toPreviewResult(platform.call('stack_plan', { machine: group[0].id, template }));
          for (const { id } of group) previews.set(id, preview);
          publish();
        }),
      );
    },
    start: async (template, host, preview) => {
      if (simulation.store.getState().on) {
        show({ kind: 'refused', title: { key: 'simulation.no_start' }, reasons: [{ key: 'stacks.no_start' }] });
        return false;
      }
      const outcome = preview?.kind === 'refused' ? preview : await submitStack(template, host, preview?.plan);
      if (outcome.kind === 'refused') {
        show({ kind: 'error', error: outcome.error, host: pool.getState().pool.hosts.get(host)?.name ?? null, requestId: outcome.requestId });
        return false;
      }
      const { name, members } = outcome.plan;
      const run = () => {
        dismiss(toast);
        void undoStart(host, name);
      };
      const toast = show(
        { kind: 'said', message: { key: 'stacks.begun', values: { name, count: members.length } } },
        { durationMs: UNDO_TOAST_DURATION_MS, action: { label: { key: 'stacks.undo' }, run } },
      );
      // After a drop, the map shows the members starting.
      const { route, navigate } = view.getState();
      if (route.page !== 'pool') navigate({ page: 'services', id: name });
      return true;
    },
  };
}
