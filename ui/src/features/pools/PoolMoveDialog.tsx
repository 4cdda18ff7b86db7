import { useState } from 'react';

import type { PoolPlacement } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { describeRefusal } from '../../domain/placement';
import { findInstance } from '../../domain/pool';
import { findPoolWithRoom, poolMoveDisabledReason, poolName } from '../../domain/pools';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Fact, Facts, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useQuery } from '../../session/useQuery';

const REFRESH_MS = 5_000;

/** Lists a pool's hosts, each with the reason why it cannot take the instance, if there is one. */
function listDestinations({ hosts, preview }: PoolPlacement, i18n: I18n) {
  return hosts.map(({ id, name, has_ssh: hasSsh }) => {
    const refusal = preview.verdicts.find(({ machine }) => machine === id)?.refusals[0];
    return { id, name, obstacle: hasSsh ? refusal && i18n.format(describeRefusal(refusal, name)) : i18n.t('pools.move.this_computer') };
  });
}

/** Moves an instance to a host of another pool. */
export function PoolMoveDialog({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const host = session.pool(({ pool }) => findInstance(pool, id)?.host);
  const instance = session.pool(({ pool }) => findInstance(pool, id)?.instance);
  const { data: placements, error } = useQuery(
    'pools_place',
    instance && { request: { name_prefix: instance.spec.name, spec: instance.spec }, is_move: true },
    REFRESH_MS,
  );
  const [choice, setChoice] = useState<{ readonly pool?: string; readonly host?: string }>({});
  const [address, setAddress] = useState('');
  if (!host || !instance) return null;

  const pool = placements?.find((candidate) => candidate.pool === choice.pool) ?? findPoolWithRoom(placements ?? []) ?? placements?.[0];
  const destinations = pool ? listDestinations(pool, i18n) : [];
  const usable = destinations.filter(({ obstacle }) => obstacle === undefined);
  const destination =
    destinations.find((candidate) => candidate.id === choice.host) ??
    usable.find((candidate) => candidate.id === pool?.preview.best) ??
    usable[0] ??
    destinations[0];
  const blocker = poolMoveDisabledReason(instance, host.link);
  const destinationProblem = destination ? destination.obstacle : i18n.t(pool ? 'pools.empty' : 'pools.move.loading');
  const disabledReason = blocker ? i18n.format(blocker) : destinationProblem;
  const name = instance.spec.name;
  const start = () => {
    if (!pool || !destination || disabledReason !== undefined || isBusy) return;
    const target = { pool: pool.pool, host: destination.id, address: address.trim() || null };
    void submit(session.platform.call('pool_move_start', { machine: host.id, instance: id, target }), {
      key: 'pools.move.started',
      values: { name, pool: poolName(pool, i18n) },
    });
  };
  return (
    <FormDialog
      title={i18n.t('pools.move.title', { name })}
      subtitle={i18n.t(instance.wanted_running ? 'pools.move.line' : 'pools.move.line.stopped')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('pools.move'), icon: 'migrate', disabledReason }}
      busyLabel={isBusy ? i18n.t('pools.move.starting') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={close}
      onSubmit={start}
    >
      <Select
        label={i18n.t('pools.move.pool')}
        value={pool?.pool ?? ''}
        options={(placements ?? []).map((candidate) => ({ value: candidate.pool, label: poolName(candidate, i18n) }))}
        onValue={(chosen) => setChoice({ pool: chosen })}
      />
      <Select
        label={i18n.t('pools.move.host')}
        value={destination?.id ?? ''}
        options={destinations.map((candidate) => ({ value: candidate.id, label: candidate.name }))}
        onValue={(chosen) => setChoice({ ...(pool && { pool: pool.pool }), host: chosen })}
        problem={pool && destinationProblem}
      />
      <Field label={i18n.t('pools.move.address')} value={address} onValue={setAddress} hint={i18n.t('pools.move.address.hint')} />
      <Facts>
        <Fact name={i18n.t('pools.move.keeps')}>{i18n.t('pools.move.keeps.list')}</Fact>
        <Fact name={i18n.t('pools.move.loses')}>{i18n.t('pools.move.loses.list')}</Fact>
        <Fact name={i18n.t('pools.move.afterwards')}>{i18n.t('pools.move.afterwards.line')}</Fact>
      </Facts>
    </FormDialog>
  );
}
