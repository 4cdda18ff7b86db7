import { useI18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';
import { usePractice } from '../../session/usePractice';
import { formatWatts } from './figures';
import { ActionButton, FaultButtons, HostBadges } from './HostFaults';
import styles from './Practice.module.css';

/** The state of a simulated host, which is known even while it is unreachable, and its faults. */
export function SimulatedHostCard({ id }: { id: string }) {
  const i18n = useI18n();
  const host = usePractice().store(({ snapshot }) => snapshot.hosts.find((candidate) => candidate.id === id));
  if (!host) return null;
  const { name, idle_watts: idle, full_watts: full } = host.config;
  const watts = { now: formatWatts(host.watts, i18n), idle: formatWatts(idle, i18n), full: formatWatts(full, i18n) };
  return (
    <Card padded title={i18n.t('practice.card')}>
      <p className={styles.row}>
        <HostBadges host={host} />
        <span>{i18n.t('practice.host.watts', watts)}</span>
      </p>
      <div className={styles.row}>
        <FaultButtons host={host} />
        {host.power === 'on' && <ActionButton subject={name} labelKey="practice.host.suspend" action={{ kind: 'suspend_host', host: name }} />}
        <ActionButton subject={name} labelKey="practice.host.remove" action={{ kind: 'remove_host', host: name }} />
      </div>
    </Card>
  );
}
