// The limits that a lesson puts on the practice pool.

import type { InstanceAction } from '../api/generated/contract';
import type { Action } from '../api/generated/practice';
import type { I18n } from '../i18n/useI18n';

export interface Restrictions {
  /** Without this list, every action is allowed. */
  readonly allowedActions?: readonly Action['kind'][] | undefined;
  /** The clock stops at this time. */
  readonly untilS?: number | undefined;
  /** While set, disables every action and the clock. It is shown as the reason, so it must be translated. */
  readonly lockedReason?: string | undefined;
}

/** The simulator's action for each instance action that it models. */
export const SIMULATED_ACTIONS: Readonly<Partial<Record<InstanceAction, 'start_instance' | 'stop_instance' | 'delete_instance'>>> = {
  start: 'start_instance',
  stop: 'stop_instance',
  delete: 'delete_instance',
};

/** Whether the restrictions forbid a kind of action. */
export function isForbidden({ allowedActions, lockedReason }: Restrictions, kind: Action['kind']): boolean {
  return lockedReason !== undefined || allowedActions?.includes(kind) === false;
}

/** Returns why a kind of action is forbidden, or undefined if it is allowed. */
export function describeRestriction(restrictions: Restrictions, kind: Action['kind'], i18n: I18n): string | undefined {
  return isForbidden(restrictions, kind) ? (restrictions.lockedReason ?? i18n.t('practice.forbidden')) : undefined;
}
