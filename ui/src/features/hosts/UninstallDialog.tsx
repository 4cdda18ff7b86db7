import { useState } from 'react';

import { ProtectionNotice } from '../../components/ProtectionLosses';
import { describeError } from '../../domain/errors';
import { NO_INSTANCES } from '../../domain/pool';
import { changeOfRemoval } from '../../domain/protection';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Button } from '../../primitives/Button';
import { Checkbox, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useProtectionPreview } from '../../session/useProtectionPreview';

/** Dialog that uninstalls host-runner from a host and removes the host from the pool. */
export function UninstallDialog({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => state.pool.hosts.get(id));
  const instances = session.pool((state) => state.pool.instances.get(id) ?? NO_INSTANCES);
  const [leaveInstances, setLeaveInstances] = useState(false);
  const [deleteData, setDeleteData] = useState(false);
  const [needsPassword, setNeedsPassword] = useState(false);
  const [password, setPassword] = useState('');
  const [errorMessage, setErrorMessage] = useState<string | undefined>(undefined);
  const [isBusy, setBusy] = useState(false);
  const close = useCloseDialog();
  const hasInstances = instances.length > 0;
  const hasOtherHosts = session.pool((state) => state.pool.order.length > 1);
  const protection = useProtectionPreview(changeOfRemoval(host));

  const uninstall = async () => {
    setBusy(true);
    setErrorMessage(undefined);
    try {
      const request = {
        machine: id,
        leave_instances: leaveInstances,
        delete_disks: deleteData && !hasInstances,
        password: needsPassword ? password : null,
      };
      const outcome = await session.platform.call('agent_uninstall', { request });
      if (outcome.outcome === 'password_needed') {
        setNeedsPassword(true);
        setPassword('');
        if (outcome.refused !== null) setErrorMessage(i18n.t('install.sudo.refused', { output: outcome.refused }));
        return;
      }
      protection.verify({ kind: 'removal', name: host?.name ?? '' });
      close();
      session.view.getState().navigate({ page: 'hosts' }, { replace: true });
      session.toasts.getState().show({ kind: 'said', message: { key: 'uninstall.done', values: { host: host?.name ?? '' } } });
    } catch (thrown) {
      if (!(thrown instanceof CommandRefused)) throw thrown;
      const { cause, remedy } = describeError(thrown.error, i18n);
      setErrorMessage(i18n.join(cause, remedy));
    } finally {
      setBusy(false);
    }
  };
  if (!host) return null;
  const { name } = host;
  const incompleteReason =
    hasInstances && !leaveInstances ? i18n.t('uninstall.stay.first') : needsPassword && password === '' ? i18n.t('uninstall.sudo') : protection.disabledReason;
  return (
    <FormDialog
      title={i18n.t('uninstall.title', { host: name })}
      subtitle={i18n.t('uninstall.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('uninstall.submit'), icon: 'bin', isDanger: true, disabledReason: isBusy ? i18n.t('uninstall.busy') : incompleteReason }}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && incompleteReason === undefined) void uninstall();
      }}
    >
      {hasInstances ? (
        <>
          <Notice tone="warn">
            <b>{i18n.t('uninstall.instances', { count: instances.length })}</b>
            <p>{instances.map(({ spec }) => spec.name).join(', ')}</p>
          </Notice>
          {hasOtherHosts && (
            <Actions>
              <Button icon="arrow" onClick={() => session.view.getState().openDialog({ kind: 'enter_maintenance', host: id })}>
                {i18n.t('uninstall.drain')}
              </Button>
            </Actions>
          )}
          <Checkbox label={i18n.t('uninstall.stay')} hint={i18n.t('uninstall.stay.line')} checked={leaveInstances} onCheck={setLeaveInstances} />
        </>
      ) : (
        <Checkbox
          label={i18n.t('uninstall.delete')}
          hint={i18n.t('uninstall.delete.line', { images: host.images.map(({ title }) => title).join(', ') || '–' })}
          checked={deleteData}
          onCheck={setDeleteData}
        />
      )}
      <ProtectionNotice preview={protection} />
      {needsPassword && <Field type="password" label={i18n.t('uninstall.sudo')} hint={i18n.t('install.sudo.line')} value={password} onValue={setPassword} />}
      {errorMessage !== undefined && (
        <Notice tone="no">
          <b>{errorMessage}</b>
        </Notice>
      )}
    </FormDialog>
  );
}
