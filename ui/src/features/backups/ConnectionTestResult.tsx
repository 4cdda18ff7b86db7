import type { PresentedHostKey, RemoteTargetTest } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Status } from '../../primitives/Page';
import { Actions, Disclosure, Notice, Stack } from '../../primitives/Panel';
import styles from './Backups.module.css';

interface ConnectionTestResultProps {
  result: RemoteTargetTest;
  /** The host that ran the test. */
  hostName: string;
  onTrust: (key: PresentedHostKey) => void;
}

/** Shows whether a host can use a remote target, or else the cause and the remedy. Offers to trust a new host key. */
export function ConnectionTestResult({ result: { failure }, hostName, onTrust }: ConnectionTestResultProps) {
  const i18n = useI18n();
  if (!failure) return <Status tone="ok">{i18n.t('backup_targets.test.passed', { host: hostName })}</Status>;
  const { fault, cause, host_key: hostKey } = failure;
  return (
    <Notice tone={fault === 'host_key_unconfirmed' ? 'warn' : 'no'}>
      <Stack>
        <div>
          <b>{i18n.t(`backup_targets.fault.${fault}`, { host: hostName })}</b>
          <p>{i18n.t(`backup_targets.fault.${fault}.remedy`, { host: hostName })}</p>
        </div>
        {hostKey ? (
          <>
            <code className={styles.fingerprint}>{`${hostKey.key.split(' ')[0] ?? ''} ${hostKey.fingerprint}`}</code>
            <Actions>
              <Button kind={fault === 'host_key_changed' ? 'danger' : 'plain'} onClick={() => onTrust(hostKey)}>
                {i18n.t('backup_targets.trust')}
              </Button>
            </Actions>
          </>
        ) : (
          <Disclosure title={i18n.t('details.technical')} startsOpen={fault === 'unknown'}>
            {cause}
          </Disclosure>
        )}
      </Stack>
    </Notice>
  );
}
