// Describes incidents: a host's failure, each instance's progress, what is left to do, and the timeline.

import type { AffectedInstance, AffectedState, Incident, IncidentEvent, RemainingStep } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { formatNameList } from './displayNames';
import { formatDateTime, formatElapsed } from './format';
import { describeNewerBackup } from './protection';

type Words = Pick<I18n, 't' | 'locale' | 'join'>;

const DOWN_STATES: readonly AffectedState[] = ['not_protected', 'replica_stale', 'replica_unreachable', 'failover_suspended', 'start_failed', 'lost'];

/** Whether the instance stays down until someone acts. */
export function isDown({ state }: AffectedInstance): boolean {
  return DOWN_STATES.includes(state);
}

/** Whether HA is still working on the instance. */
export function isFailingOver({ state }: AffectedInstance): boolean {
  return state === 'waiting' || state === 'starting';
}

export function lacksVoters({ remaining }: Incident): boolean {
  return remaining.some(({ kind }) => kind === 'restore_voters');
}

/** Keeps the newest incident of each host. A host that fails again may leave an earlier one open. */
export function newestPerHost(incidents: readonly Incident[]): readonly Incident[] {
  return incidents.filter((incident, index) => incidents.findIndex(({ host }) => host.id === incident.host.id) === index);
}

export function describeIncident({ host, host_state: state }: Incident, i18n: Words): string {
  return i18n.t(`incident.title.${state}`, { host: host.name });
}

export function describeFailureTime({ failed_at: failedAt }: Incident, i18n: Words): string {
  return i18n.t('incident.failed_at', { time: formatDateTime(new Date(failedAt), i18n.locale) });
}

/** Returns undefined unless an instance is waiting for its failover. */
export function describeCountdown({ failover_in_s: seconds }: Incident, i18n: Words): string | undefined {
  if (seconds === null) return undefined;
  return seconds === 0 ? i18n.t('incident.countdown.over') : i18n.t('incident.countdown', { seconds });
}

export function describeAffected({ name, state, host, lost_s: lostS, newer_backup_at: newerBackupAt, error }: AffectedInstance, i18n: Words): string {
  const values = { name, host: host.name, error: error ?? '' };
  if (state !== 'failed_over' || lostS === null) return i18n.t(`incident.instance.${state}`, values);

  const outcome = i18n.t(lostS === 0 ? 'incident.instance.lost_nothing' : 'incident.instance.lost_writes', {
    ...values,
    lost: formatElapsed(lostS * 1000, i18n.locale),
  });
  return i18n.join(outcome, describeNewerBackup(newerBackupAt, i18n));
}

export function describeStep({ kind, names }: RemainingStep, i18n: Words): string {
  return i18n.t(`incident.step.${kind}`, { names: formatNameList(names, i18n) });
}

export function describeIncidentEvent({ host }: Incident, { kind, instance }: IncidentEvent, i18n: Words): string {
  if (kind !== 'instance_changed') return i18n.t(`incident.event.${kind}`, { host: host.name, name: instance?.name ?? '' });
  return instance ? describeAffected(instance, i18n) : i18n.t('incident.event.unknown');
}

/** Renders the whole incident as plain text. The timeline is in UTC, to be compared with logs. */
export function formatIncidentReport(incident: Incident, i18n: Words): string {
  const heading = [i18n.t('incident.numbered', { number: incident.number, title: describeIncident(incident, i18n) }), describeFailureTime(incident, i18n)];
  const steps = incident.remaining.map((step) => `- ${describeStep(step, i18n)}`);
  const sections = [
    heading,
    incident.instances.map((instance) => `- ${describeAffected(instance, i18n)}`),
    steps.length > 0 ? [i18n.t('incident.remaining'), ...steps] : [],
    [i18n.t('incident.timeline'), ...incident.timeline.map((event) => `${event.at.replace(/\.\d+/, '')}  ${describeIncidentEvent(incident, event, i18n)}`)],
  ];
  return `${sections.flatMap((lines) => (lines.length > 0 ? [lines.join('\n')] : [])).join('\n\n')}\n`;
}
