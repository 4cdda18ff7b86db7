import type { CephHealthStatus, CephStorage } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Status, type Tone } from '../../primitives/Page';
import { Fact, Facts } from '../../primitives/Panel';
import styles from './Storage.module.css';

const HEALTH_TONES: Readonly<Record<CephHealthStatus, Tone>> = { ok: 'ok', warning: 'warn', error: 'no', unknown: 'plain' };

/** The health of a Ceph cluster, and how the hosts connect to it. */
export function CephFacts({ ceph: { health, monitors, user, fsid } }: { ceph: CephStorage }) {
  const i18n = useI18n();
  const status = health?.status ?? 'unknown';
  return (
    <Facts>
      <Fact name={i18n.t('storage.ceph.health')}>
        <Status tone={HEALTH_TONES[status]}>{i18n.t(`storage.ceph.health.${status}`)}</Status>
        {health?.checks.map(({ code, summary }) => (
          <div key={code} lang="en">
            {summary} <code className={styles.secondary}>{code}</code>
          </div>
        ))}
      </Fact>
      <Fact name={i18n.t('storage.ceph.monitors')}>
        <code>{monitors.join(', ')}</code>
      </Fact>
      <Fact name={i18n.t('storage.form.user')}>
        <code>{`client.${user}`}</code>
      </Fact>
      <Fact name={i18n.t('storage.ceph.fsid')}>
        <code>{fsid}</code>
      </Fact>
    </Facts>
  );
}
