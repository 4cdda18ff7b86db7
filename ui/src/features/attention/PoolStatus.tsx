import type { PoolHost } from '../../api/generated/contract';
import { listHostProblems } from '../../domain/health';
import type { Message } from '../../domain/message';
import { countHostsByHealth } from '../../domain/placement';
import { useI18n } from '../../i18n/useI18n';
import { Status, type Tone } from '../../primitives/Page';
import { useSession } from '../../session';
import { showAlerts } from '../../session/layout';
import styles from './Attention.module.css';
import { useAlerts } from './useAlerts';

/** The pool's status in the app header. A click leads to "Needs attention". */
export function PoolStatus() {
  const session = useSession();
  const i18n = useI18n();
  const isLoaded = session.pool((state) => state.read);
  const isLive = session.pool((state) => state.live);
  const { alerts, observation } = useAlerts();
  if (!isLoaded) return null;
  const [tone, message]: readonly [Tone, Message] = !isLive
    ? ['no', { key: 'app.lost' }]
    : alerts.length > 0
      ? [alerts.some((alert) => alert.tone === 'no') ? 'no' : 'warn', { key: 'attention.alerts', values: { count: alerts.length } }]
      : describeHosts([...observation.pool.hosts.values()], i18n.locale);
  return (
    <div className={styles.status} role="status">
      <button type="button" onClick={() => showAlerts(session)}>
        <Status tone={tone}>{i18n.format(message)}</Status>
      </button>
    </div>
  );
}

/** The status of a pool that has no alerts. */
function describeHosts(hosts: readonly PoolHost[], locale: string): readonly [Tone, Message] {
  const { total, asleep, restarts } = countHostsByHealth(hosts);
  if (total === 0) return ['plain', { key: 'health.none' }];
  if (hosts.some(({ link }) => link.state === 'connecting')) return ['plain', { key: 'health.connecting' }];
  if (restarts > 0) return ['plain', { key: 'health.restarts', values: { count: restarts } }];
  if (asleep > 0) return ['plain', { key: 'health.asleep', values: { count: asleep } }];

  // A problem that can wait raises no alert, but its host is not healthy either.
  const problems = hosts.map((host) => listHostProblems(host, locale).filter(({ canWait }) => canWait)).filter((found) => found.length > 0);
  if (problems.length > 0) {
    const isReboot = problems.flat().every(({ kind }) => kind === 'restart_pending');
    return ['plain', { key: isReboot ? 'health.reboot_required' : 'health.minor_problems', values: { count: problems.length } }];
  }
  return ['ok', { key: 'health.healthy', values: { count: total } }];
}
