// Which actions the portal offers, and which it confirms first. The agents decide what is allowed.

import type { DiskSnapshot, Instance, UserRole } from '../../api/generated/contract';
import { actionDisabledReason, losesData } from '../../domain/actions';
import { formatDateTime } from '../../domain/format';
import type { Message } from '../../domain/message';
import { isSnapshotPending, SAFETY_SNAPSHOT_DAYS, snapshotActionsDisabledReason, takeSnapshotDisabledReason } from '../../domain/snapshots';
import { CONNECTED, type ButtonAction } from './context';

/** Returns why a role has no power control, consoles or snapshots, or undefined if it has. */
export function roleDisabledReason(role: UserRole): Message | undefined {
  return role === 'viewer' || role === 'unknown' ? { key: 'portal.blocked.viewer' } : undefined;
}

/** Returns why an action is disabled, or undefined if it is available. */
export function disabledReason(action: ButtonAction, instance: Instance, role: UserRole): Message | undefined {
  const roleReason = roleDisabledReason(role);
  if (roleReason) return roleReason;
  if (instance.state === 'unreachable') return { key: 'blocked.unreachable' };
  switch (action.kind) {
    case 'reinstall':
      return role === 'operator' ? { key: 'portal.blocked.operator' } : actionDisabledReason('reset', instance, CONNECTED);
    case 'resize':
    case 'delete':
      return role === 'operator' ? { key: 'portal.blocked.operator' } : actionDisabledReason('delete', instance, CONNECTED);
    case 'take_snapshot':
      return instance.spec.disks.length === 0 ? { key: 'portal.blocked.no_disk' } : takeSnapshotDisabledReason(instance, CONNECTED);
    case 'roll_back':
      return snapshotActionsDisabledReason(instance, CONNECTED) ?? rollbackDisabledReason(findSnapshot(instance, action.snapshot));
    case 'delete_snapshot':
      return snapshotActionsDisabledReason(instance, CONNECTED);
    default:
      return actionDisabledReason(action.kind, instance, CONNECTED);
  }
}

function rollbackDisabledReason(snapshot: DiskSnapshot | undefined): Message | undefined {
  if (!snapshot || snapshot.failure) return { key: 'snapshots.failed.why' };
  if (isSnapshotPending(snapshot)) return { key: 'snapshots.coming.why' };
  return snapshot.without_identity === true ? { key: 'snapshots.rollback.others' } : undefined;
}

/** Returns what an action discards, or undefined if it needs no confirmation. */
export function describeLoss(action: ButtonAction, instance: Instance, locale: string): Message | undefined {
  switch (action.kind) {
    case 'take_snapshot':
    case 'resize':
      return undefined;
    case 'reinstall':
    case 'delete':
      return { key: `portal.loss.${action.kind}` };
    case 'roll_back':
    case 'delete_snapshot': {
      const snapshot = findSnapshot(instance, action.snapshot);
      const values = { snapshot: snapshot?.name ?? '', at: snapshot ? formatDateTime(new Date(snapshot.taken_at), locale) : '', days: SAFETY_SNAPSHOT_DAYS };
      return { key: `portal.loss.${action.kind}`, values };
    }
    default:
      if (losesData(instance, action.kind)) return { key: 'portal.loss.no_disk' };
      return action.kind === 'force_stop' ? { key: 'portal.loss.force_stop' } : undefined;
  }
}

function findSnapshot({ snapshots }: Instance, id: string): DiskSnapshot | undefined {
  return snapshots?.find((snapshot) => snapshot.id === id);
}
