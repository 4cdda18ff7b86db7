import { useState } from 'react';

import { Fingerprint, FingerprintInstructions } from '../../components/Fingerprint';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Checkbox } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import styles from './Import.module.css';

/** The host key that a source presented. `previous` is the fingerprint that was trusted before, if any. */
export interface HostKeyQuestion {
  readonly address: string;
  readonly isEsxi: boolean;
  readonly keyType: string;
  readonly fingerprint: string;
  readonly previous: string | undefined;
}

/** Asks whether to trust a source's host key. Replacing a remembered key takes a second, explicit step. */
export function HostKeyDialog({ question, onTrust, onReject }: { question: HostKeyQuestion; onTrust: () => void; onReject: () => void }) {
  const i18n = useI18n();
  const [isVerified, setVerified] = useState(false);
  const { address, isEsxi, keyType, fingerprint, previous } = question;
  const hasChanged = previous !== undefined;
  return (
    <Dialog
      title={i18n.t(hasChanged ? 'import.key.changed' : 'add_host.key.title', { address })}
      danger={hasChanged}
      closeLabel={i18n.t('dialog.close')}
      onClose={onReject}
    >
      <div className={styles.stack}>
        {hasChanged ? <Notice tone="no">{i18n.t('import.key.changed.line')}</Notice> : <p>{i18n.t('import.key.line')}</p>}
        <Fingerprint label={i18n.t('add_host.key.fingerprint')} type={keyType} fingerprint={fingerprint} />
        {hasChanged && <p className={styles.quiet}>{i18n.t('import.key.previous', { fingerprint: previous })}</p>}
        {isEsxi ? <p className={styles.quiet}>{i18n.t('import.key.esxi')}</p> : <FingerprintInstructions type={keyType} />}
        {hasChanged && <Checkbox label={i18n.t('import.key.verified')} checked={isVerified} onCheck={setVerified} />}
        <div className={styles.end}>
          <Button kind={hasChanged ? 'primary' : 'quiet'} onClick={onReject}>
            {i18n.t('add_host.key.reject')}
          </Button>
          <Button
            kind={hasChanged ? 'danger' : 'primary'}
            disabledReason={hasChanged && !isVerified ? i18n.t('import.key.unverified') : undefined}
            onClick={onTrust}
          >
            {i18n.t(hasChanged ? 'import.key.replace' : 'add_host.key.accept')}
          </Button>
        </div>
      </div>
    </Dialog>
  );
}
