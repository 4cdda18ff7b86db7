import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Actions, Stack } from '../../primitives/Panel';
import { useCloseDialog } from '../../session/useCloseDialog';
import { usePractice, useRestrictions } from '../../session/usePractice';
import { FaultButtons, HostBadges } from './HostFaults';
import styles from './Practice.module.css';
import { usePracticeActions } from './usePracticeActions';

/** Causes and repairs failures of every host. Each change applies immediately. */
export function FaultsDialog() {
  const i18n = useI18n();
  const close = useCloseDialog();
  const hosts = usePractice().store(({ snapshot }) => snapshot.hosts);
  const restrictionOn = useRestrictions();
  const { apply } = usePracticeActions();
  const healBlocker = hosts.some(({ isolated }) => isolated) ? restrictionOn('partition') : i18n.t('practice.faults.not_partitioned');
  return (
    <Dialog sheet title={i18n.t('practice.faults')} subtitle={i18n.t('practice.faults.line')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <Stack>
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
        </Actions>
      </Stack>
    </Dialog>
  );
}
