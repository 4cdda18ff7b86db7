// A simulated host's true state, and the buttons that break and repair it.

import type { Action, HostStatus } from '../../api/generated/practice';
import type { MessageKey } from '../../i18n/en';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { usePractice, useRestrictions } from '../../session/usePractice';
import { usePracticeActions } from './usePracticeActions';

const POWER_TONES = { on: 'ok', booting: 'accent', suspended: 'plain', off: 'no' } as const;

export function HostBadges({ host }: { host: HostStatus }) {
  const i18n = useI18n();
  const hasHa = usePractice().store(({ snapshot }) => snapshot.automation.high_availability);
  return (
    <>
      <Badge tone={POWER_TONES[host.power]}>{i18n.t(`practice.power.${host.power}`)}</Badge>
      {host.isolated && <Badge tone="warn">{i18n.t('practice.host.isolated')}</Badge>}
      {host.disk_full && <Badge tone="warn">{i18n.t('practice.host.disk_full')}</Badge>}
      {hasHa && host.power === 'on' && !host.has_quorum && <Badge tone="no">{i18n.t('practice.host.no_quorum')}</Badge>}
      {hasHa && host.is_voter && <Badge title={i18n.t('practice.host.voter.line')}>{i18n.t('practice.host.voter')}</Badge>}
    </>
  );
}

/** A button that applies an action to `subject` at once. */
export function ActionButton({ labelKey, subject, action }: { labelKey: MessageKey; subject: string; action: Action }) {
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const { apply } = usePracticeActions();
  const { setSpeed } = usePractice();
  return (
    <Button
      small
      aria-label={i18n.t('instance.action_on', { action: i18n.t(labelKey), subject })}
      disabledReason={restrictionOn(action.kind)}
      onClick={() => {
        apply(action);
        // A failover takes 22 seconds, which are over before the eye has found the map if the clock runs faster.
        if (action.kind === 'power_off_host' || action.kind === 'partition') setSpeed(1);
      }}
    >
      {i18n.t(labelKey)}
    </Button>
  );
}

export function FaultButtons({ host: { config, power, isolated, disk_full: isDiskFull } }: { host: HostStatus }) {
  const hosts = usePractice().store(({ snapshot }) => snapshot.hosts);
  const host = config.name;
  const otherIsolated = hosts.filter((other) => other.isolated && other.config.name !== host).map((other) => other.config.name);
  const isOff = power === 'off' || power === 'suspended';
  return (
    <>
      <ActionButton
        subject={host}
        labelKey={isOff ? 'practice.host.power_on' : 'practice.host.power_off'}
        action={{ kind: isOff ? 'power_on_host' : 'power_off_host', host }}
      />
      <ActionButton
        subject={host}
        labelKey={isolated ? 'practice.host.reconnect' : 'practice.host.isolate'}
        action={{ kind: 'partition', hosts: isolated ? otherIsolated : [...otherIsolated, host] }}
      />
      <ActionButton
        subject={host}
        labelKey={isDiskFull ? 'practice.host.free_disk' : 'practice.host.fill_disk'}
        action={{ kind: 'set_disk_full', host, full: !isDiskFull }}
      />
    </>
  );
}
