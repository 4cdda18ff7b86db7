// Snapshot limits and names, and rules for when snapshot actions are available.

import type { DiskSnapshot, Instance, ConnectionState } from '../api/generated/contract';
import { formatDateTime } from './format';
import { phaseOf } from './lifecycle';
import type { Message } from './message';
import { disksReservedReason } from './restoring';

/** Maximum number of snapshots per instance. */
export const MAX_SNAPSHOTS = 12;

/** Number of safety snapshots that do not count toward that limit. */
const RESERVED_SAFETY_SNAPSHOTS = 2;

/** How long the agent keeps the state that a rollback or a container's recreation has replaced. */
export const SAFETY_SNAPSHOT_DAYS = 7;

/** Maximum number of snapshots that a schedule keeps. */
export const MAX_SCHEDULED_SNAPSHOTS = 10;

export const DEFAULT_SCHEDULED_SNAPSHOTS = 7;

export const MAX_SNAPSHOT_NAME_LENGTH = 100;

type SnapshotSource = Pick<Instance, 'state' | 'progress' | 'wanted_running' | 'snapshots' | 'disk_move' | 'restoring'>;

/** A snapshot's name: the input reduced to one line. If that is blank, the date and time, numbered if they are taken. */
export function snapshotName(input: string, instance: Pick<SnapshotSource, 'snapshots'>, takenAt: Date, locale: string): string {
  const given = input.replace(/\p{Control}+/gu, ' ').trim();
  if (given !== '') return given;

  const time = formatDateTime(takenAt, locale);
  let name = time;
  for (let number = 2; isSnapshotNameTaken(instance, name); number += 1) name = `${time} (${number})`;
  return name;
}

/** Whether the host would refuse the name. A snapshot that has failed gives its name up. */
export function isSnapshotNameTaken({ snapshots = [] }: Pick<SnapshotSource, 'snapshots'>, name: string): boolean {
  return snapshots.some((other) => other.name === name && other.failure === undefined);
}

/** The number of snapshots that count toward the limit. */
export function countSnapshots({ snapshots = [] }: Pick<SnapshotSource, 'snapshots'>): number {
  return snapshots.length - Math.min(snapshots.filter(({ safety }) => safety).length, RESERVED_SAFETY_SNAPSHOTS);
}

export function hasRoomForSafetySnapshot({ snapshots = [] }: Pick<SnapshotSource, 'snapshots'>): boolean {
  return snapshots.length < MAX_SNAPSHOTS + RESERVED_SAFETY_SNAPSHOTS;
}

/** Whether an instance is stopped and will stay so, which allows its disks to be saved as an image directly. */
export function isFullyStopped({ state, wanted_running: shouldRun }: Pick<SnapshotSource, 'state' | 'wanted_running'>): boolean {
  return !shouldRun && (state === 'stopped' || state === 'failed');
}

/** Whether a snapshot has neither completed nor failed. */
export function isSnapshotPending({ consistency, failure }: DiskSnapshot): boolean {
  return consistency === undefined && failure === undefined;
}

/** Returns why all snapshot actions are disabled, or undefined if they are available. */
export function snapshotActionsDisabledReason(instance: SnapshotSource, connection: Pick<ConnectionState, 'state'>): Message | undefined {
  if (connection.state !== 'connected') return { key: 'blocked.link' };
  const reserved = disksReservedReason(instance);
  if (reserved) return reserved;
  const phase = phaseOf(instance);
  return phase === 'creating' || phase === 'deleting' ? { key: `blocked.${phase}` } : undefined;
}

/** Returns why no snapshot can be taken, or undefined if one can. */
export function takeSnapshotDisabledReason(instance: SnapshotSource, connection: Pick<ConnectionState, 'state'>): Message | undefined {
  const limitReached: Message = { key: 'snapshots.full', values: { max: MAX_SNAPSHOTS } };
  return snapshotActionsDisabledReason(instance, connection) ?? (countSnapshots(instance) >= MAX_SNAPSHOTS ? limitReached : undefined);
}

/**
 * Returns why an instance cannot be saved as an image, or undefined if it can. A running instance needs a snapshot
 * first.
 */
export function saveImageDisabledReason(instance: SnapshotSource, connection: Pick<ConnectionState, 'state'>): Message | undefined {
  return (isFullyStopped(instance) ? snapshotActionsDisabledReason : takeSnapshotDisabledReason)(instance, connection);
}
