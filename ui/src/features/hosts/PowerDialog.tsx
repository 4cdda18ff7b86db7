import { useState } from 'react';

import type { PowerAction } from '../../api/generated/contract';
import { ProtectionNotice } from '../../components/ProtectionLosses';
import { formatError } from '../../domain/errors';
import { listDestinations } from '../../domain/migration';
import { NO_INSTANCES } from '../../domain/pool';
import { changeOfOutage } from '../../domain/protection';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Button } from '../../primitives/Button';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useProtectionPreview } from '../../session/useProtectionPreview';
import { useSampledPool } from '../../session/useSampledPool';

/** Confirmation dialog that reboots, suspends or shuts down a host, and lists its running instances and what others lack meanwhile. */
export function PowerDialog({ id, action }: { id: string; action: PowerAction }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => state.pool.hosts.get(id));
  const instances = session.pool((state) => state.pool.instances.get(id) ?? NO_INSTANCES);
  const hasDrainTarget = session.pool((state) => host !== undefined && listDestinations(state.pool, host).some(({ draining }) => !draining));
  const protection = useProtectionPreview(changeOfOutage(useSampledPool(), id));
  const [isBusy, setBusy] = useState(false);
  const [errorMessage, setErrorMessage] = useState<string | undefined>(undefined);
  const close = useCloseDialog();
  if (!host) return null;
  const values = { host: host.name };
  const running = instances.filter(({ state }) => state === 'running');
  const needsDrain = running.length > 0 || protection.duringOutage.some(({ safeguard }) => safeguard === 'replica');
  const submit = async () => {
    setBusy(true);
    setErrorMessage(undefined);
    try {
      await session.platform.call('host_power_set', { machine: id, action });
      session.toasts.getState().show({ kind: 'said', message: { key: `power.${action}.asked`, values } });
      close();
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      setErrorMessage(formatError(thrown.error, i18n));
      setBusy(false);
    }
  };
  const planDrain = () => session.view.getState().openDialog({ kind: 'enter_maintenance', host: id });
  return (
    <FormDialog
      title={i18n.t(`power.${action}.title`, values)}
      subtitle={i18n.t(`power.${action}.line`)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{
        label: i18n.t(`power.${action}.yes`),
        icon: 'power',
        isDanger: true,
        disabledReason: isBusy ? i18n.t(`power.${action}.asked`, values) : protection.disabledReason,
      }}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && protection.disabledReason === undefined) void submit();
      }}
    >
      {running.length > 0 && (
        <p>
          <b>{i18n.t('power.running')}</b>
          {': '}
          {running.map(({ spec }) => spec.name).join(', ')}
        </p>
      )}
      <ProtectionNotice preview={protection} />
      {needsDrain && hasDrainTarget && !isBusy && (
        <Actions>
          <Button icon="arrow" onClick={planDrain}>
            {i18n.t('power.drain_first')}
          </Button>
        </Actions>
      )}
      {action !== 'restart' && (host.host?.wakes_on ?? []).length === 0 && <Notice tone="warn">{i18n.t('power.no_wake')}</Notice>}
      {errorMessage !== undefined && (
        <Notice tone="no">
          <b>{errorMessage}</b>
        </Notice>
      )}
    </FormDialog>
  );
}
