import { aftermathOf } from '../domain/aftermath';
import { isMissed } from '../domain/health';
import type { Pool } from '../domain/pool';
import type { PoolStore } from './pool';
import type { ToastStore } from './toasts';
import type { ViewStore } from './view';

/** Long enough for somebody who comes back from switching the machine on. */
const TOLD_MS = 120_000;

interface Watched {
  readonly pool: PoolStore;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
  readonly nameOf: (machine: string) => string;
}

/** Leads to the panel of a machine that was missed and is back, where there is something to put as it was. */
export function returnWatch({ pool, toasts, view, nameOf }: Watched): { readonly end: () => void } {
  const missed = new Set<string>();
  const look = (now: Pool) => {
    const back = [...missed].filter((id) => now.machines.get(id)?.link.state === 'connected');
    for (const machine of now.machines.values()) if (isMissed(machine)) missed.add(machine.id);
    if (back.length === 0) return;
    // Its leftovers may be told later than that it answers: it stays among the missed until there is something to say.
    for (const { id } of aftermathOf(now, Date.now()).map(({ machine }) => machine)) {
      if (!missed.delete(id)) continue;
      const { show, dismiss } = toasts.getState();
      const run = () => {
        dismiss(toast);
        view.getState().select({ kind: 'machine', id });
      };
      const toast = show(
        { kind: 'said', message: { key: 'failover.back.said', values: { machine: nameOf(id) } } },
        { ms: TOLD_MS, act: { label: { key: 'failover.back.show' }, run } },
      );
    }
  };
  look(pool.getState().pool);
  const end = pool.subscribe((state, before) => {
    if (state.pool.instances !== before.pool.instances || state.pool.machines !== before.pool.machines) look(state.pool);
  });
  return { end };
}
