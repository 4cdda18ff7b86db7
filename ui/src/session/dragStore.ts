// State of a drag-and-drop placement on the map. `dragController.ts` updates it.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import type {
  CatalogApp,
  InstanceRequest,
  InstanceSpec,
  PlacementPreview,
  ReserveViolation,
  StackTemplate,
  Template,
  PlacementResult,
} from '../api/generated/contract';
import { guaranteedMib } from '../domain/elastic';
import { previewHostFor, type StackPreviewResult, type StackPlacement } from '../domain/stacks';
import type { DropTarget, HostExclusion } from '../domain/placement';

/** An existing instance that is being dragged, and its current host. */
export interface DragSource {
  readonly instance: string;
  readonly from: string;
}

/** An instance template from the template list, an existing instance or a VM to import, being dragged. */
export interface LiftedInstance {
  readonly kind: 'instance';
  readonly template: Template;
  readonly request: InstanceRequest;
  readonly by: 'pointer' | 'keyboard';
  /** Undefined when dragging a template to create a new instance. */
  readonly source: DragSource | undefined;
  /** The ID of the VM on the open import source, if one is being dragged. */
  readonly importedVm?: string;
  /** The built-in app, if one is being dragged. */
  readonly app?: CatalogApp;
}

/** A stack template being dragged. */
export interface LiftedStack {
  readonly kind: 'stack';
  readonly template: StackTemplate;
  readonly by: LiftedInstance['by'];
  readonly source?: undefined;
}

export type LiftedItem = LiftedInstance | LiftedStack;

/** A drop that the host has not confirmed yet. */
export interface PendingDrop {
  readonly id: string;
  readonly host: string;
  readonly name: string;
  readonly memoryMib: number;
}

/** The current drag, if any. */
export interface DragState {
  readonly lifted: LiftedItem | undefined;
  /** Placement results for all hosts; undefined until loaded. */
  readonly preview: PlacementPreview | undefined;
  /** The results in `preview`, keyed by host ID. */
  readonly resultsByHost: ReadonlyMap<string, PlacementResult>;
  /** Hosts excluded from placement before it is evaluated, with the reason. */
  readonly excludedHosts: ReadonlyMap<string, HostExclusion>;
  /** Hosts on which the instance would use capacity reserved for failover; empty until loaded. */
  readonly reserveViolations: ReadonlyMap<string, ReserveViolation>;
  /** Placement results for a dragged stack, which does not use the fields above. */
  readonly survey: StackPlacement | undefined;
  readonly target: DropTarget;
  readonly landings: readonly PendingDrop[];
}

export type DragStore = UseBoundStore<StoreApi<DragState>>;

export const OUTSIDE_TARGET: DropTarget = { kind: 'outside' };
export const AUTO_PLACE_TARGET: DropTarget = { kind: 'water' };
const NO_RESULTS: ReadonlyMap<string, PlacementResult> = new Map();
const NO_RESERVE_VIOLATIONS: ReadonlyMap<string, ReserveViolation> = new Map();

/** The state when nothing is being dragged. */
export const IDLE_DRAG: Omit<DragState, 'landings'> = {
  lifted: undefined,
  preview: undefined,
  resultsByHost: NO_RESULTS,
  excludedHosts: new Map(),
  reserveViolations: NO_RESERVE_VIOLATIONS,
  survey: undefined,
  target: OUTSIDE_TARGET,
};

/** Creates the drag store. The pointer position is not part of it, so that pointer motion causes no renders. */
export function createDragStore(): DragStore {
  return create<DragState>(() => ({ ...IDLE_DRAG, landings: [] }));
}

/** The host that a drop would use: the one under the pointer, or otherwise the best host. */
export function selectTargetHost(state: Pick<DragState, 'target' | 'preview'>): string | undefined {
  if (state.target.kind === 'machine') return state.target.id;
  return state.preview?.best ?? undefined;
}

/** The preview result for the dragged stack at the current target; undefined until loaded. */
export function selectStackPreview({ survey, target }: Pick<DragState, 'survey' | 'target'>): StackPreviewResult | undefined {
  return survey?.previews.get(previewHostFor(survey, target) ?? '');
}

/** Memory required by the dragged instance, in MiB; 0 for a stack or if nothing is being dragged. */
export function selectDraggedMemoryMib({ lifted }: Pick<DragState, 'lifted'>): number {
  return lifted?.kind === 'instance' ? guaranteedMib(lifted.request.spec) : 0;
}

/** The spec of the instance that a drop would create from a template. */
export function selectNewSpec({ lifted }: Pick<DragState, 'lifted'>): InstanceSpec | undefined {
  return lifted?.kind === 'instance' && !lifted.source ? lifted.request.spec : undefined;
}
