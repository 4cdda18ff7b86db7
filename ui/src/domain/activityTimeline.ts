// Describes activity entries and positions them on the timeline.

import type { ActivityEntry, ActivityKind, ErrorCode } from '../api/generated/contract';
import type { MessageKey } from '../i18n/en';
import type { Message } from './message';

/** How an activity entry is highlighted. */
export type Severity = 'plain' | 'good' | 'trouble';

const SEVERITIES: Readonly<Partial<Record<ActivityKind, Severity>>> = {
  instance_ready: 'good',
  machine_connected: 'good',
  machine_unreachable: 'trouble',
  instance_recovered: 'good',
  instance_failed: 'trouble',
  command_refused: 'trouble',
};

export function severityOf(kind: ActivityKind): Severity {
  return SEVERITIES[kind] ?? 'plain';
}

/** Describes an activity entry. `note` is the note of the entry's instance, if it should be shown instead of the name. */
export function describeActivity(entry: ActivityEntry, names: ActivityLabels, note?: string): Message {
  const isRefused = entry.kind === 'command_refused';
  // Host events start with the host's name; in other messages it appears mid-sentence.
  const hostPosition = entry.kind.startsWith('machine_') ? 'title' : 'within';
  const instancePosition = isRefused || entry.kind === 'snapshot_taken' ? 'within' : 'title';
  const values = {
    host: entry.machine === null ? names.unnamedHost : names.hostName[hostPosition](entry.machine),
    instance: note === undefined ? (entry.instance ?? names.unnamedInstance[instancePosition]) : names.instanceByNote[instancePosition](note),
  };
  if (entry.kind === 'instance_ready' && entry.took_ms !== null) {
    return { key: 'activity.instance_ready_in', values: { ...values, took: names.duration(entry.took_ms) } };
  }
  if (entry.restoration) {
    const { source, name, data_at: dataAt } = entry.restoration;
    return { key: `activity.restoration.${source}`, values: { ...values, name: name ?? '', at: names.time(dataAt) } };
  }
  if (isRefused) return { key: refusedCommandKey(entry), values };
  return { key: `activity.${entry.kind}` satisfies MessageKey, values };
}

/** Errors that occur while connecting to a host. */
const CONNECTION_ERRORS: readonly ErrorCode[] = [
  'unreachable',
  'host_key_unknown',
  'host_key_changed',
  'authentication_failed',
  'passphrase_needed',
  'agent_missing',
  'version_mismatch',
];

/** Errors that occur only when starting an instance. */
const START_ERRORS: readonly ErrorCode[] = [
  'image_not_found',
  'image_corrupt',
  'name_taken',
  'insufficient_memory',
  'insufficient_disk',
  'too_many_vcpus',
  'no_engine',
  'placement_rule',
  'port_taken',
  'disk_full',
];

/** Infers from a refusal entry which kind of command was attempted. */
function refusedCommandKey({ machine: hostName, instance, error }: ActivityEntry): MessageKey {
  if (error && hostName !== null && CONNECTION_ERRORS.includes(error.code)) return 'activity.refused.connect';
  if (error && START_ERRORS.includes(error.code)) {
    return hostName === null ? 'activity.refused.start' : 'activity.refused.start_on';
  }
  if (instance !== null) return 'activity.refused.change';
  return hostName === null ? 'activity.command_refused' : 'activity.refused.host';
}

/**
 * The translated labels that activity messages need. `title` forms start a sentence; `within` forms appear inside
 * one.
 */
export interface ActivityLabels {
  readonly hostName: Readonly<Record<'title' | 'within', (name: string) => string>>;
  readonly unnamedHost: string;
  readonly unnamedInstance: Readonly<Record<'title' | 'within', string>>;
  /** A note is often a person's name, so it is worded to make clear that the instance is meant. */
  readonly instanceByNote: Readonly<Record<'title' | 'within', (note: string) => string>>;
  readonly duration: (ms: number) => string;
  readonly time: (timestamp: string) => string;
}

/** A timestamp's position, from 0 to 1, on a timeline that ends now. Undefined if it precedes the timeline. */
export function timelinePosition(timestamp: string, nowMs: number, spanMs: number): number | undefined {
  const age = nowMs - Date.parse(timestamp);
  if (Number.isNaN(age) || age > spanMs) return undefined;
  // Events from a host whose clock is ahead are clamped to now.
  return 1 - Math.max(0, age) / spanMs;
}

/**
 * Selects at most `limit` of the entries, which are sorted newest first. Problems take priority, then one entry per
 * minute, so that a busy minute cannot make the rest of the hour look quiet.
 */
export function selectTimelineMarkers<Entry extends Pick<ActivityEntry, 'kind' | 'at'>>(entries: readonly Entry[], limit: number): readonly Entry[] {
  const isProblem = ({ kind }: Entry) => severityOf(kind) === 'trouble';
  const onePerMinute = new Map(entries.map((entry) => [Math.floor(Date.parse(entry.at) / 60_000), entry]));
  const selected = new Set([...new Set([...entries.filter(isProblem), ...onePerMinute.values(), ...entries])].slice(0, limit));
  return entries.filter((entry) => selected.has(entry));
}

/**
 * Sorts entries by event time, which can differ from arrival order: a reconnecting host reports its earlier events
 * late.
 */
export function sortNewestFirst(entries: readonly ActivityEntry[], nowMs = Date.now()): readonly ActivityEntry[] {
  let nextMs = nowMs;
  const byId = [...entries].sort((a, b) => b.id - a.id);
  const timed = byId.map((entry) => {
    // An entry from the future was made under a wrong clock. It goes before the entry that was added after it.
    nextMs = Date.parse(entry.at) > nowMs ? nextMs : Date.parse(entry.at);
    return { entry, ms: nextMs };
  });
  return timed.sort((a, b) => b.ms - a.ms).map(({ entry }) => entry);
}
