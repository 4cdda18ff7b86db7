import { useState } from 'react';

import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { HA_MIN_HOSTS, isNeededForQuorum } from '../../domain/highAvailability';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';

/** Confirmation dialog that disconnects a host from the cluster network and explains what stops working. */
export function LeaveClusterNetworkDialog({ hostId }: { hostId: string }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool(({ pool }) => pool.hosts.get(hostId));
  const endsFailover = session.pool(({ pool }) => isNeededForQuorum(pool, hostId));
  const [isBusy, setBusy] = useState(false);
  const [errorMessage, setErrorMessage] = useState<string | undefined>(undefined);
  const close = useCloseDialog();
  if (!host) return null;
  const namer = createHostNamer(i18n);
  const leave = async () => {
    setBusy(true);
    setErrorMessage(undefined);
    try {
      await session.platform.call('cluster_network_leave', { machine: hostId });
      close();
      session.toasts.getState().show({ kind: 'said', message: { key: 'cluster_network.left', values: { host: namer.title(host) } } });
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      setErrorMessage(formatError(thrown.error, i18n));
      setBusy(false);
    }
  };
  return (
    <FormDialog
      title={i18n.t('cluster_network.leave.title', { host: namer.within(host) })}
      subtitle={i18n.t('cluster_network.leave.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('cluster_network.leave.yes'), isDanger: true, disabledReason: isBusy ? i18n.t('dialog.working') : undefined }}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void leave();
      }}
    >
      {endsFailover && <Notice tone="warn">{i18n.t('host.remove.needed', { count: HA_MIN_HOSTS - 1 })}</Notice>}
      {session.platform.account && <Notice tone="warn">{i18n.t('web_console.leave_network')}</Notice>}
      {errorMessage !== undefined && (
        <Notice tone="no">
          <b>{errorMessage}</b>
        </Notice>
      )}
    </FormDialog>
  );
}
