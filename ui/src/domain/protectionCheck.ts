// Verifies that a change to the pool took no more of the instances' protection than its preview announced.

import type { InstanceProtection, ProtectionLoss, Safeguard } from '../api/generated/contract';
import type { Message } from './message';
import { isMigrating } from './migration';
import { isPlanActive, listPlanExecutions, planMigrations } from './planExecution';
import { findInstance, type Pool } from './pool';

/** A change whose outcome is verified. `name` is the host's or the job's, and `plan` the ID of the plan that carries it out. */
export type CheckedChange =
  | { readonly kind: 'removal' | 'job_target'; readonly name: string }
  | { readonly kind: 'drain'; readonly name: string; readonly plan: string }
  | { readonly kind: 'plan'; readonly plan: string };

/** A loss that the user knew of before the change. */
export type AnnouncedLoss = Pick<ProtectionLoss, 'id' | 'safeguard' | 'last_backup_at'>;

export type UnannouncedLoss = Pick<ProtectionLoss, 'id' | 'name' | 'safeguard'>;

export type CheckOutcome =
  | { readonly kind: 'as_announced' }
  | { readonly kind: 'unchecked' }
  | { readonly kind: 'losses'; readonly losses: readonly UnannouncedLoss[] };

/** The verification of one change. It is stored as JSON. */
export interface ProtectionCheck {
  readonly id: string;
  readonly change: CheckedChange;
  /** IDs of the hosts that still see the whole pool after the change, in the order in which they are asked. */
  readonly hosts: readonly string[];
  /** The protection before the change. Undefined if it could not be read. */
  readonly before: readonly InstanceProtection[] | undefined;
  readonly announced: readonly AnnouncedLoss[];
  /** Undefined until the change has ended and was checked. */
  readonly outcome?: CheckOutcome;
}

/** Whether a change has ended: by finishing, by failing or by being cancelled. */
export function hasEnded(change: CheckedChange, pool: Pool): boolean {
  if (!('plan' in change)) return true;

  const execution = listPlanExecutions(pool).find(({ plan }) => plan.id === change.plan)?.plan;
  // A host that is still connecting has not reported its plans. Otherwise the plan had no steps, or is long gone.
  if (!execution) return [...pool.hosts.values()].every(({ link }) => link.state !== 'connecting');

  // A migration can outlast its plan's cancellation.
  const isMoving = planMigrations(execution).migrations.some(({ instance }) => isMigrating(findInstance(pool, instance)?.instance.moving));
  return !isPlanActive(execution) && !isMoving;
}

/**
 * Compares the `actual` protection with that before the change, not with the predicted one: a drain that stops
 * halfway has not lost what its remaining migrations would have gained.
 */
export function judgeOutcome(
  before: readonly InstanceProtection[],
  announced: readonly AnnouncedLoss[],
  actual: readonly InstanceProtection[],
  pool: Pool,
): CheckOutcome {
  // An instance that only one side has was created or deleted in the meantime, and has lost nothing.
  const previous = new Map(before.map(({ id, safeguards }) => [id, safeguards]));
  const losses = actual
    .flatMap((now) =>
      (previous.get(now.id) ?? []).filter((safeguard) => isLost(safeguard, now)).map((safeguard) => ({ id: now.id, name: now.name, safeguard })),
    )
    .filter((loss) => !announced.some((known) => announces(known, loss)));
  if (losses.length === 0) return { kind: 'as_announced' };

  const certain = losses.filter((loss) => !isHiddenByOutage(loss, pool));
  return certain.length > 0 ? { kind: 'losses', losses: certain } : { kind: 'unchecked' };
}

function isLost(safeguard: Safeguard, { safeguards, is_deleted: isDeleted }: InstanceProtection): boolean {
  if (safeguards.includes(safeguard)) return false;
  if (safeguard === 'host') return !isDeleted;

  // Pruning goes on during a change, so fewer backups are no loss. It never takes the last one.
  if (safeguard === 'restore_points') return true;

  // The rest goes without saying for an instance that is lost itself.
  return safeguards.includes('host');
}

function announces(known: AnnouncedLoss, { id, safeguard }: UnannouncedLoss): boolean {
  const promisesBackup = safeguard === 'restore_points' && known.last_backup_at !== null;
  return known.id === id && known.safeguard === safeguard && !promisesBackup;
}

/** Only an instance's own host knows of its replica and of that host's backup settings, and a drained host often reboots. */
function isHiddenByOutage({ id, safeguard }: UnannouncedLoss, pool: Pool): boolean {
  const host = findInstance(pool, id)?.host;
  return safeguard !== 'host' && host !== undefined && host.link.state !== 'connected';
}

export function describeOutcome(change: CheckedChange, outcome: Exclude<CheckOutcome['kind'], 'as_announced'>): Message {
  return { key: `protection.${outcome}.${change.kind}`, values: { name: 'name' in change ? change.name : '' } };
}
