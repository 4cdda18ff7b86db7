import { useState } from 'react';

import type { ApiError, HostOutcome, PoolHost } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import { formatList } from '../../domain/format';
import { joinStateOf, joinRemedyCommand, noAddressesReason } from '../../domain/clusterNetwork';
import { createHostNamer, hostDisplayName } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Dialog } from '../../primitives/Dialog';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Disclosure, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import type { OpenDialog } from '../../session/view';
import styles from './ClusterNetwork.module.css';

/**
 * Confirmation dialog that joins hosts to the cluster network. Lists the hosts, the port that is opened and the trust
 * that is granted. The outcome stays visible until the user closes it.
 */
export function JoinClusterNetworkDialog({ returnTo }: { returnTo: OpenDialog | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const hosts = session.pool((state) => state.pool.hosts);
  const [isBusy, setBusy] = useState(false);
  const [errors, setErrors] = useState<ReadonlyMap<string, ApiError>>(new Map());
  const [joinedHosts, setJoinedHosts] = useState<readonly PoolHost[] | undefined>(undefined);
  const close = useCloseDialog(returnTo);
  const readyHosts = [...hosts.values()].filter((host) => joinStateOf(host) === 'ready');
  const submit = async () => {
    const thisDialog = session.view.getState().dialog;
    const members = [...hosts.values()].filter((host) => ['ready', 'linked'].includes(joinStateOf(host)));
    setBusy(true);
    setErrors(new Map());
    let outcomes: readonly HostOutcome[];
    try {
      outcomes = await session.platform.call('cluster_network_join', { machines: readyHosts.map(({ id }) => id) });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
      return;
    } finally {
      setBusy(false);
    }
    const failures = new Map(outcomes.flatMap(({ machine: hostId, error }) => (error ? [[hostId, error] as const] : [])));
    setErrors(failures);
    if (failures.size > 0) return;
    setJoinedHosts(members);
    // The user has closed the dialog meanwhile, so report the outcome in a toast.
    if (session.view.getState().dialog !== thisDialog) session.toasts.getState().show({ kind: 'said', message: { key: 'cluster_network.done' } });
  };
  if (joinedHosts) {
    return (
      <Dialog title={i18n.t('cluster_network.done.title')} closeLabel={i18n.t('dialog.close')} onClose={close}>
        <Stack>
          <p>{i18n.t('cluster_network.done.line', { hosts: formatList(joinedHosts.map(createHostNamer(i18n).within), i18n.locale) })}</p>
          <Actions>
            <Button kind="primary" icon="check" onClick={close}>
              {i18n.t('cluster_network.done.close')}
            </Button>
          </Actions>
        </Stack>
      </Dialog>
    );
  }
  const disabledReason = isBusy ? i18n.t('cluster_network.busy') : readyHosts.length === 0 ? i18n.t('cluster_network.none') : undefined;
  return (
    <FormDialog
      title={i18n.t('cluster_network.ask.title')}
      subtitle={i18n.t('cluster_network.ask.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('cluster_network.yes'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={errors.size === 0 && <Notice tone="warn">{i18n.t('cluster_network.root')}</Notice>}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined) void submit();
      }}
    >
      <ul className={styles.machines}>
        {[...hosts.values()].map((host) => {
          const joinState = errors.has(host.id) ? 'failed' : joinStateOf(host);
          return (
            <li key={host.id} data-linking={joinState}>
              <b>{hostDisplayName(host, i18n.t('host.this_computer'))}</b>
              <span>{i18n.t(`cluster_network.state.${joinState}`)}</span>
              {joinState === 'no_addresses' && <small>{i18n.t(`cluster_network.why.${noAddressesReason(host)}`)}</small>}
            </li>
          );
        })}
      </ul>
      <p>{i18n.t('cluster_network.port')}</p>
      {[...hosts.values()].map((host) => {
        const error = errors.get(host.id);
        return error && <JoinErrorNotice key={host.id} host={host} error={error} />;
      })}
    </FormDialog>
  );
}

/** Shows why a host failed to join, with the remedy and technical details. */
function JoinErrorNotice({ host, error }: { host: PoolHost; error: ApiError }) {
  const i18n = useI18n();
  const namer = createHostNamer(i18n);
  const { cause, remedy, details } = describeError(error, i18n);
  const command = joinRemedyCommand(error, host);
  return (
    <Notice tone="no">
      <b>{i18n.t('cluster_network.failed', { host: namer.title(host), why: cause })}</b>
      {remedy !== undefined && <p>{remedy}</p>}
      {command !== undefined && (
        <div className={styles.command}>
          <CopyableCode
            label={i18n.t('cluster_network.command', { host: namer.within(host) })}
            text={command}
            copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]}
          />
        </div>
      )}
      <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
    </Notice>
  );
}
