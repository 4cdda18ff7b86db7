import { useState, type ReactNode } from 'react';

import type { PoolChange } from '../../api/generated/contract';
import { ProtectionNotice } from '../../components/ProtectionLosses';
import { formatError } from '../../domain/errors';
import { HA_MIN_HOSTS } from '../../domain/highAvailability';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useProtectionPreview } from '../../session/useProtectionPreview';

interface HostRemovalFormProps {
  name: string;
  subtitle: string;
  /** Undefined if no protection can depend on the host. */
  change: PoolChange | undefined;
  endsFailover: boolean;
  /** Why the host cannot be removed now. */
  blocker?: string | undefined;
  /** Shown above the losses of protection. */
  summary: ReactNode;
  /** Shown below them. */
  warnings: ReactNode;
  sendRemoval: () => Promise<unknown>;
}

/** Previews what the removal of a host costs, removes it once confirmed, and verifies the protection afterwards. */
export function HostRemovalForm({ name, subtitle, change, endsFailover, blocker, summary, warnings, sendRemoval }: HostRemovalFormProps) {
  const session = useSession();
  const i18n = useI18n();
  const [isBusy, setBusy] = useState(false);
  const [errorMessage, setErrorMessage] = useState<string | undefined>(undefined);
  const close = useCloseDialog();
  const protection = useProtectionPreview(change);
  const disabledReason = isBusy ? i18n.t('host.remove.busy') : (blocker ?? protection.disabledReason);

  const remove = async () => {
    setBusy(true);
    setErrorMessage(undefined);

    try {
      await sendRemoval();
      protection.verify({ kind: 'removal', name });
      close();
      session.view.getState().navigate({ page: 'hosts' }, { replace: true });
      session.toasts.getState().show({ kind: 'said', message: { key: 'host.removed', values: { host: name } } });
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      setErrorMessage(formatError(thrown.error, i18n));
      setBusy(false);
    }
  };

  return (
    <FormDialog
      title={i18n.t('host.remove.title', { host: name })}
      subtitle={subtitle}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('host.remove.yes'), icon: 'bin', isDanger: true, disabledReason }}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined) void remove();
      }}
    >
      {summary}
      <ProtectionNotice preview={protection} />
      {warnings}
      {endsFailover && <Notice tone="warn">{i18n.t('host.remove.needed', { count: HA_MIN_HOSTS - 1 })}</Notice>}
      {errorMessage !== undefined && (
        <Notice tone="no">
          <b>{errorMessage}</b>
        </Notice>
      )}
    </FormDialog>
  );
}

/** Warns that a host that is removed while unreachable must stay off, because it does not learn of its removal. */
export function HostReturnWarning({ hasPeers }: { hasPeers: boolean }) {
  const i18n = useI18n();

  return (
    <Notice tone="warn">
      {i18n.join(i18n.t('host.remove.returns'), i18n.t('host.remove.returns.remedy'), hasPeers ? i18n.t('host.remove.returns.cluster_network') : undefined)}
    </Notice>
  );
}
