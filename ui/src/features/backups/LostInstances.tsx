// The instances that the pool has lost, until each is restored, failed over or given up.

import { useEffect } from 'react';

import type { LostInstance, SurvivingReplica } from '../../api/generated/contract';
import { chooseRestoreHost } from '../../domain/backups';
import { formatNameList } from '../../domain/displayNames';
import { listNetworkHosts } from '../../domain/hostReplacement';
import { chooseInformedHost, describeLostInstance } from '../../domain/protection';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { FormDialog } from '../../primitives/FormDialog';
import { Card, Item, Items } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';
import { useRequest } from '../../session/useRequest';
import { ErrorNotice } from './ErrorNotice';

const POLL_INTERVAL_MS = 10_000;

function useLostInstances() {
  const session = useSession();
  const hostId = session.pool((state) => chooseInformedHost(state.pool)?.id);
  const { data: lost = [], reload } = useQuery('list_lost_instances', hostId === undefined ? undefined : { host: hostId }, POLL_INTERVAL_MS);

  // A dialog may have given one up.
  useEffect(
    () =>
      session.view.subscribe((view, previous) => {
        if (previous.dialog && !view.dialog) reload();
      }),
    [session, reload],
  );

  return { hostId, lost, reload };
}

/** Names the lost instances above a list that lacks them. */
export function LostInstancesNotice() {
  const session = useSession();
  const i18n = useI18n();
  const names = useLostInstances().lost.map(({ name }) => name);
  if (names.length === 0) return null;

  return (
    <Notice tone="warn">
      <p>
        {i18n.t('lost.notice', { names: formatNameList(names, i18n) })}{' '}
        <Button small onClick={() => session.view.getState().navigate({ page: 'backups' })}>
          {i18n.t('lost.review')}
        </Button>
      </p>
    </Notice>
  );
}

export function LostInstancesCard() {
  const i18n = useI18n();
  const { hostId, lost, reload } = useLostInstances();
  if (hostId === undefined || lost.length === 0) return null;

  return (
    <Card title={i18n.t('lost.title')} hint={i18n.t('lost.hint')}>
      <Items>
        {lost.map((instance) => (
          <LostInstanceItem key={instance.id} instance={instance} hostId={hostId} onChange={reload} />
        ))}
      </Items>
    </Card>
  );
}

function LostInstanceItem({ instance, hostId, onChange }: { instance: LostInstance; hostId: string; onChange: () => void }) {
  const session = useSession();
  const i18n = useI18n();
  const { id, name, last_backup: backup, replica } = instance;
  const { openDialog } = session.view.getState();

  const restore = () => {
    // A host does not restore over its replica.
    const candidates = listNetworkHosts(session.pool.getState().pool).filter(({ host }) => host?.id !== replica?.host.id);
    openDialog({ kind: 'restore', host: chooseRestoreHost(candidates)?.id ?? hostId, instance: id, fromOtherHost: true });
  };
  const actions = (
    <>
      <Button small disabledReason={backup ? undefined : i18n.t('lost.backup.none')} onClick={restore}>
        {i18n.t('backups.restore')}
      </Button>
      {replica && <StartReplicaButton id={id} replica={replica} onStart={onChange} />}
      <Button small onClick={() => openDialog({ kind: 'give_up_instance', host: hostId, id, name })}>
        {i18n.t('lost.give_up')}
      </Button>
    </>
  );

  return (
    <Item icon="error" tone="no" title={name} actions={actions}>
      {describeLostInstance(instance, i18n)}
    </Item>
  );
}

function StartReplicaButton({ id, replica, onStart }: { id: string; replica: SurvivingReplica; onStart: () => void }) {
  const session = useSession();
  const i18n = useI18n();
  const hostId = session.pool((state) => listNetworkHosts(state.pool).find(({ host }) => host?.id === replica.host.id)?.id);
  const { run, isBusy, error } = useRequest();

  const offline = hostId === undefined ? i18n.t('lost.fail_over.offline', { host: replica.host.name }) : undefined;
  const start = () => {
    if (hostId !== undefined) run(() => session.platform.call('promote_replica', { host: hostId, id, request: { start: true, force: false } }).then(onStart));
  };

  return (
    <>
      <Button small disabledReason={isBusy ? i18n.t('dialog.working') : offline} onClick={start}>
        {i18n.t('lost.fail_over')}
      </Button>
      <ErrorNotice error={error} />
    </>
  );
}

/** Asks before a lost instance counts as deleted. */
export function GiveUpDialog({ hostId, id, name }: { hostId: string; id: string; name: string }) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();

  return (
    <FormDialog
      title={i18n.t('lost.give_up.title', { name })}
      subtitle={i18n.t('lost.give_up.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('lost.give_up.yes'), isDanger: true, disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void submit(session.platform.call('give_up_instance', { host: hostId, id }));
      }}
    >
      <p>{i18n.t('lost.give_up.effect')}</p>
    </FormDialog>
  );
}
