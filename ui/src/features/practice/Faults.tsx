import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Actions } from '../../primitives/Panel';
import { usePractice, useRestrictions } from '../../session/usePractice';
import { FaultButtons, HostBadges } from './HostFaults';
import styles from './Practice.module.css';
import { usePracticeActions } from './usePracticeActions';

/** Causes and repairs failures of every host. Each change applies immediately. */
export function Faults() {
  const i18n = useI18n();
  const hosts = usePractice().store(({ snapshot }) => snapshot.hosts);
  const restrictionOn = useRestrictions();
  const { apply } = usePracticeActions();
  const healBlocker = hosts.some(({ isolated }) => isolated) ? restrictionOn('partition') : i18n.t('practice.faults.not_partitioned');
  return (
    <>
      <ul className={styles.faults}>
        {hosts.map((host) => (
          <li key={host.id}>
            <p className={styles.row}>
              <b>{host.config.name}</b>
              <HostBadges host={host} />
            </p>
            <div className={styles.faultButtons}>
              <FaultButtons host={host} />
            </div>
          </li>
        ))}
      </ul>
      <Actions>
        <Button icon="network" disabledReason={healBlocker} onClick={() => apply({ kind: 'partition', hosts: [] })}>
          {i18n.t('practice.faults.heal')}
        </Button>
        <small>{i18n.t('practice.faults.line')}</small>
      </Actions>
    </>
  );
}
