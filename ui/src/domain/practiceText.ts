// Describes the practice pool's refusals and events, with the figures that explain them.

import type { ActionError, EventKind, HostRefusal } from '../api/generated/practice';
import type { I18n } from '../i18n/useI18n';
import { formatNameList } from './displayNames';
import { formatElapsed, formatPercent } from './format';
import { describeRefusal } from './placement';

/** In a large pool, the first hosts' reasons stand for the rest. */
const LISTED_REFUSALS_MAX = 4;

function describeRefusals(refusals: readonly HostRefusal[], i18n: I18n): string {
  const reasons = refusals.slice(0, LISTED_REFUSALS_MAX).map(({ host, refusal }) => i18n.format(describeRefusal(refusal, host)));
  if (refusals.length > LISTED_REFUSALS_MAX) reasons.push('…');
  return reasons.join(i18n.locale.startsWith('zh') ? '；' : '; ');
}

export function describeActionError(error: ActionError, i18n: I18n): string {
  switch (error.code) {
    case 'does_not_fit':
      return i18n.t('practice.error.does_not_fit', { instance: error.instance, reasons: describeRefusals(error.refusals, i18n) });
    case 'out_of_range':
      return i18n.t('practice.error.out_of_range', { ...error, field: i18n.find(`practice.field.${error.field}`) ?? error.field });
    case 'plan_in_progress':
      return i18n.t('practice.error.plan_in_progress');
    case 'too_many':
      return i18n.t('practice.error.too_many', { ...error, what: i18n.find(`practice.field.${error.what}`) ?? error.what });
    default:
      return i18n.t(`practice.error.${error.code}`, error);
  }
}

export function describeEvent(kind: EventKind, i18n: I18n): string {
  const duration = (seconds: number) => formatElapsed(seconds * 1000, i18n.locale);
  const percent = (value: number) => formatPercent(value / 100, i18n.locale);
  const withCause = (text: string) => i18n.join(text, 'cause' in kind && kind.cause !== 'user' ? i18n.t(`practice.cause.${kind.cause}`) : undefined);
  switch (kind.event) {
    case 'disk_full_changed':
      return i18n.t(kind.full ? 'practice.event.disk_full' : 'practice.event.disk_freed', { host: kind.host });
    case 'network_changed':
      return i18n.t(kind.hosts.length > 0 ? 'practice.event.partitioned' : 'practice.event.healed', { hosts: formatNameList(kind.hosts, i18n) });
    case 'quorum_lost':
      return i18n.t('practice.event.quorum_lost', kind);
    case 'instance_fenced':
      return i18n.t('practice.event.instance_fenced', { ...kind, lease: duration(kind.lease_s) });
    case 'failed_over':
      return i18n.t('practice.event.failed_over', { ...kind, waited: duration(kind.waited_s), lost: duration(kind.lost_writes_s) });
    case 'placement_failed':
      return i18n.t('practice.event.placement_failed', { instance: kind.instance, reasons: describeRefusals(kind.refusals, i18n) });
    case 'migration_started':
      return withCause(i18n.t('practice.event.migration_started', { ...kind, fromCpu: percent(kind.from_cpu_percent), toCpu: percent(kind.to_cpu_percent) }));
    case 'migrated':
      return i18n.t('practice.event.migrated', { ...kind, duration: duration(kind.duration_s) });
    case 'plan_aborted':
      return i18n.join(i18n.t('practice.event.plan_aborted', { instance: kind.instance }), describeActionError(kind.error, i18n));
    case 'service_scaled': {
      const { service, from, to, cpu_percent: cpu, target_percent: target } = kind;
      const reason = cpu === null || target === null ? undefined : i18n.t('practice.event.service_scaled.why', { cpu: percent(cpu), target: percent(target) });
      return i18n.join(i18n.t('practice.event.service_scaled', { service, from, to }), reason);
    }
    default:
      return withCause(i18n.t(`practice.event.${kind.event}`, kind));
  }
}
