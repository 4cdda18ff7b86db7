import { useState } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import styles from './Ha.module.css';

/** How long the toast that offers to select instances stays visible. */
const NEXT_STEP_TOAST_MS = 15_000;

/** Confirmation dialog that explains high availability (HA) and what it installs on the hosts, and enables it. */
export function EnableHaDialog() {
  const session = useSession();
  const i18n = useI18n();
  const [isBusy, setBusy] = useState(false);
  const close = useCloseDialog();
  const submit = async () => {
    setBusy(true);
    try {
      await session.platform.call('ha_enable', {});
      const { show, dismiss } = session.toasts.getState();
      const selectInstances = () => {
        dismiss(toast);
        session.view.getState().openDialog({ kind: 'bulk_replication', ids: [...session.pool.getState().pool.places.keys()] });
      };
      const toast = show(
        { kind: 'said', message: { key: 'ha.begun' } },
        { durationMs: NEXT_STEP_TOAST_MS, action: { label: { key: 'replication.bulk.open' }, run: selectInstances } },
      );
      close();
    } catch (thrown) {
      setBusy(false);
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <FormDialog
      title={i18n.t('ha.ask.title')}
      subtitle={i18n.t('ha.ask.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('ha.yes'), disabledReason: isBusy ? i18n.t('ha.busy') : undefined }}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void submit();
      }}
    >
      <ul className={styles.points}>
        {(['never_twice', 'shut_down', 'etcd'] as const).map((point) => (
          <li key={point}>{i18n.t(`ha.ask.${point}`)}</li>
        ))}
      </ul>
    </FormDialog>
  );
}
