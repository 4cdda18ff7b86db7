import { useMemo } from 'react';

import type { Move, PlanReport } from '../../api/generated/contract';
import { carriedIn } from '../../domain/carried';
import { holdsMemory, phaseOf } from '../../domain/lifecycle';
import { fatesOf, movesOf } from '../../domain/plans';
import { calledNow, findInstance } from '../../domain/pool';
import { movesAhead } from '../../domain/trial';
import type { Floating } from '../../domain/vessel';
import { useSession } from '../../session';

/** What the plan that is looked at would bring to a machine, and take away. */
export interface Planned {
  readonly arriving: readonly (Omit<Floating, 'rank'> & { readonly name: string })[];
  readonly departing: ReadonlySet<string>;
  /** What finds no place, by its id, wherever it is. */
  readonly stranded: ReadonlySet<string>;
  /** Whether a person tries these moves: then what is only thought of can be dragged on. */
  readonly tried: boolean;
  /** By how much its promised memory would grow, in MiB; less than 0 where more leaves than comes. */
  readonly change: number;
}

const NONE: ReadonlySet<string> = new Set();

const NOTHING: Planned = { arriving: [], departing: NONE, stranded: NONE, tried: false, change: 0 };

/** The plan that is looked at, while it holds and has not begun: what is on its way counts on both machines already. */
export function useForecast(): PlanReport | undefined {
  const session = useSession();
  const made = session.plans.store((state) => (state.stale ? undefined : state.made));
  const isBegun = session.pool(({ pool }) => made !== undefined && carriedIn(pool).some(({ plan }) => plan.id === made.id));
  return isBegun ? undefined : made?.report;
}

/** What concerns one machine: of the forecast, else of the moves that are tried. */
export function usePlanned(machine: string): Planned {
  const session = useSession();
  const report = useForecast();
  const failing = session.plans.store(({ ask }) => (ask?.ask === 'failure' ? ask.machine : undefined));
  const outlook = session.trial.store((state) => (state.on && !report ? state.outlook : undefined));
  // What is in the hand is on no machine.
  const carried = session.drag((state) => state.lifted?.carried?.instance);
  return useMemo(() => {
    const tried = outlook ? movesAhead(outlook).filter(({ instance }) => instance !== carried) : [];
    const { pool } = session.pool.getState();
    const fates = failing === undefined ? [] : fatesOf(pool, failing);
    const planned = (report ? movesOf(report) : []).flatMap((move) => {
      const fate = failing === undefined ? undefined : fates.find(({ instance }) => instance.id === move.instance);
      // Nobody starts where its disk is not.
      return fate === undefined || fate.comes === 'anew' ? [move] : [{ ...move, to: fate.on ?? '' }];
    });
    const moves: readonly Pick<Move, 'instance' | 'name' | 'from' | 'to'>[] = report ? planned : tried;
    const here = moves.filter(({ to }) => to === machine);
    const away = moves.filter(({ from }) => from === machine);
    const stranded = report && report.stranded.length > 0 ? new Set(report.stranded.map(({ instance }) => instance)) : NONE;
    if (here.length + away.length + stranded.size === 0) return NOTHING;
    const held = (id: string) => {
      const instance = findInstance(pool, id)?.instance;
      return { memoryMib: instance?.spec.memory_mib ?? 0, afloat: instance !== undefined && holdsMemory(phaseOf(instance)) };
    };
    const promised = (all: typeof moves) =>
      all.reduce((sum, { instance }) => sum + (held(instance).afloat ? held(instance).memoryMib : 0), 0);
    return {
      arriving: here.map(({ instance: id, name }) => ({ id, name: calledNow(pool, id, name), ...held(id) })),
      departing: new Set(away.map(({ instance }) => instance)),
      stranded,
      tried: !report,
      change: promised(here) - promised(away),
    };
  }, [report, failing, outlook, carried, machine, session]);
}
