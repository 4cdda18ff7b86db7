import { useMemo } from 'react';

import type { PlannedMember } from '../../api/generated/contract';
import { membersOn, type Prospect } from '../../domain/stacks';
import type { Standing } from '../../domain/verdict';
import { useSession } from '../../session';
import { meantProspect } from '../../session/drag';

/** What the stack in the hand is to one machine. */
export interface HeldStack {
  /** Its own answer; absent until that has come, and while no stack is held. */
  readonly prospect: Prospect | undefined;
  /** The best are those that get members. */
  readonly standing: Standing | undefined;
  /** What it gets where the stack is let go now, by short names. */
  readonly members: readonly PlannedMember[];
  readonly memoryMib: number;
}

export function useHeldStack(machine: string): HeldStack {
  const session = useSession();
  const host = session.pool((state) => state.pool.machines.get(machine)?.host?.id);
  const prospect = session.drag((state) => state.survey?.prospects.get(machine));
  // Only a plan that concerns this machine has it drawn anew.
  const plan = session.drag((state) => {
    const meant = meantProspect(state);
    return meant?.kind === 'fits' && membersOn(meant.plan, host).length > 0 ? meant.plan : undefined;
  });
  return useMemo(() => {
    const members = plan ? membersOn(plan, host) : [];
    return { prospect, standing: plan ? 'best' : prospect?.kind, members, memoryMib: members.reduce((sum, one) => sum + one.memory_mib, 0) };
  }, [prospect, plan, host]);
}
