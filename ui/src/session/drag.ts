import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type { InstanceRequest, Preview, ReserveLost, StackTemplate, Template, Verdict } from '../api/generated/contract';
import { askedFor, type Prospect, type Survey } from '../domain/stacks';
import type { DropTarget } from '../domain/verdict';

/** An instance in the hand, and where it is. */
export interface Carried {
  readonly instance: string;
  readonly from: string;
}

/** One instance, lifted off the shelf or off its machine. */
export interface LiftedInstance {
  readonly kind: 'instance';
  readonly template: Template;
  readonly request: InstanceRequest;
  readonly by: 'pointer' | 'keyboard';
  /** Absent where it is a template, and a new instance is to come. */
  readonly carried: Carried | undefined;
}

/** A stack, lifted off the shelf. */
export interface LiftedStack {
  readonly kind: 'stack';
  readonly template: StackTemplate;
  readonly by: LiftedInstance['by'];
  readonly carried?: undefined;
}

/** What is in the hand. */
export type Lifted = LiftedInstance | LiftedStack;

/** A drop that the machine has yet to confirm. */
export interface Landing {
  readonly id: string;
  readonly machine: string;
  readonly name: string;
  readonly memoryMib: number;
}

/** The drag under way, if any. */
export interface DragState {
  readonly lifted: Lifted | undefined;
  /** Every machine's answer; absent until it has come. */
  readonly preview: Preview | undefined;
  /** The same by machine. */
  readonly verdicts: ReadonlyMap<string, Verdict>;
  /** The machines that the instance in the hand has no link to, and that are not asked. */
  readonly unlinked: readonly string[];
  /** Machines that would use up room that is kept for a failure; empty until that is known. */
  readonly reserve: ReadonlyMap<string, ReserveLost>;
  /** What the machines say to a stack, in place of all that. */
  readonly survey: Survey | undefined;
  readonly target: DropTarget;
  readonly landings: readonly Landing[];
}

export type DragStore = UseBoundStore<StoreApi<DragState>>;

export const OUTSIDE: DropTarget = { kind: 'outside' };
export const WATER: DropTarget = { kind: 'water' };
const NO_VERDICTS: ReadonlyMap<string, Verdict> = new Map();
const NOTHING_LOST: ReadonlyMap<string, ReserveLost> = new Map();

/** Nothing lifted. */
export const AT_REST: Omit<DragState, 'landings'> = {
  lifted: undefined,
  preview: undefined,
  verdicts: NO_VERDICTS,
  unlinked: [],
  reserve: NOTHING_LOST,
  survey: undefined,
  target: OUTSIDE,
};

/** The drag's state; what moves with the pointer itself stays out of it, so that a move renders nothing. */
export function dragStore(): DragStore {
  return create<DragState>(() => ({ ...AT_REST, landings: [] }));
}

/** The machine that is meant: the one under the card, and over open water the best. */
export function meantMachine(state: Pick<DragState, 'target' | 'preview'>): string | undefined {
  if (state.target.kind === 'machine') return state.target.id;
  return state.preview?.best ?? undefined;
}

/** What would come of the stack in the hand where it is now; undefined until that is known. */
export function meantProspect({ survey, target }: Pick<DragState, 'survey' | 'target'>): Prospect | undefined {
  return survey?.prospects.get(askedFor(survey, target) ?? '');
}

/** The memory that the one instance in the hand needs, in MiB. */
export function memoryInHand({ lifted }: Pick<DragState, 'lifted'>): number {
  return lifted?.kind === 'instance' ? lifted.request.spec.memory_mib : 0;
}
