// Waking and shutting down all hosts together, on the Hosts page.

import { useState } from 'react';

import type { HostPowerStatus, PoolPowerStatus } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import type { Pool } from '../../domain/pool';
import { formatSchedule } from '../../i18n/schedule';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Fact, Facts, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { PowerScheduleDialog } from './PowerScheduleDialog';
import { ShutdownDialog } from './ShutdownDialog';
import { useHostNames } from './useHostNames';
import { usePoolPower } from './usePoolPower';

export function PoolPowerCard({ pool }: { pool: Pool }) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const { host, data: status, error, reload } = usePoolPower();

  // A dialog keeps its host, which may itself shut down while the dialog has more to say.
  const [dialog, setDialog] = useState<{ kind: 'shutdown' | 'schedule'; host: string; status: PoolPowerStatus }>();
  const open = (kind: 'shutdown' | 'schedule') => setDialog(host !== undefined && status ? { kind, host, status } : undefined);
  const close = () => setDialog(undefined);

  const offline = [...pool.hosts.values()].filter(({ link }) => link.state !== 'connected');
  const wakeable = offline.filter((member) => (member.host?.wakes_on ?? []).length > 0);

  // The hosts that are on reach every network of the pool. While all are off, only this app can send the packets.
  const wake = async () => {
    const byPool = host !== undefined && status ? [platform.call('wake_hosts', { host, request: { hosts: status.hosts.map(({ host: id }) => id) } })] : [];
    const attempts = [...byPool, ...wakeable.map(({ id }) => platform.call('host_wake', { machine: id }))];
    try {
      await Promise.any(attempts);
      toasts.getState().show({ kind: 'said', message: { key: 'pool_power.wake.asked' } });
    } catch (thrown) {
      showCommandError(toasts, thrown instanceof AggregateError ? thrown.errors[0] : thrown);
    }
  };

  const isAnyOff = offline.length > 0 || status?.hosts.some(({ is_up }) => !is_up) === true;
  const canWake = wakeable.length > 0 || status?.hosts.some(({ has_wake_on_lan }) => has_wake_on_lan) === true;
  const wakeBlocker = !isAnyOff ? 'pool_power.wake.all_on' : canWake ? undefined : 'pool_power.wake.impossible';
  const poolBlocker = status ? undefined : error ? formatError(error, i18n) : i18n.t('pool_power.no_connection');

  const actions = (
    <>
      <Button small disabledReason={wakeBlocker && i18n.t(wakeBlocker)} onClick={() => void wake()}>
        {i18n.t('pool_power.wake')}
      </Button>
      <Button small disabledReason={poolBlocker} onClick={() => open('shutdown')}>
        {i18n.t('pool_power.shutdown')}
      </Button>
      <Button small disabledReason={poolBlocker} onClick={() => open('schedule')}>
        {i18n.t('pool_power.schedule.edit')}
      </Button>
    </>
  );

  return (
    <Card padded title={i18n.t('power.title')} actions={actions}>
      <Stack>
        {status && (status.schedule.wake ?? status.schedule.shutdown) ? <ScheduleFacts status={status} /> : <p>{i18n.t('pool_power.line')}</p>}
        {status && <HostProblems hosts={status.hosts} />}
      </Stack>
      {dialog?.kind === 'shutdown' && <ShutdownDialog host={dialog.host} status={dialog.status} onClose={close} />}
      {dialog?.kind === 'schedule' && <PowerScheduleDialog host={dialog.host} status={dialog.status} onSaved={reload} onClose={close} />}
    </Card>
  );
}

function ScheduleFacts({ status: { schedule, hosts } }: { status: PoolPowerStatus }) {
  const i18n = useI18n();
  const { formatNames } = useHostNames();
  const following = hosts.filter(({ host }) => schedule.hosts.includes(host));
  const voters = following.filter(({ is_needed_for_quorum }) => is_needed_for_quorum);

  // Any host that is on at the wake time wakes those that have Wake-on-LAN.
  const hasWaker = following.length < hosts.length || following.some(({ alarm_problem }) => alarm_problem === null);
  const stranded = following.filter(({ alarm_problem, has_wake_on_lan }) => alarm_problem !== null && !(has_wake_on_lan && hasWaker));

  const describe = (times: typeof schedule.wake) => (times ? formatSchedule(times, i18n) : i18n.t('pool_power.never'));

  return (
    <Stack>
      <Facts>
        <Fact name={i18n.t('pool_power.fact.wake')}>{describe(schedule.wake)}</Fact>
        <Fact name={i18n.t('pool_power.fact.shutdown')}>{describe(schedule.shutdown)}</Fact>
        <Fact name={i18n.t('nav.hosts')}>{i18n.t('pool_power.fact.hosts', { number: following.length, total: hosts.length })}</Fact>
      </Facts>
      {voters.length > 0 && <Notice tone="warn">{i18n.t('pool_power.voters_stay', { hosts: formatNames(voters) })}</Notice>}
      {schedule.wake && stranded.length > 0 && (
        <Notice tone="warn">{i18n.t('pool_power.stranded', { hosts: formatNames(stranded), why: stranded[0]?.alarm_problem ?? '' })}</Notice>
      )}
    </Stack>
  );
}

/** Names the hosts that do not do what the schedule says. */
function HostProblems({ hosts }: Pick<PoolPowerStatus, 'hosts'>) {
  const i18n = useI18n();
  const { formatNames } = useHostNames();
  const pending = hosts.filter(({ is_schedule_pending }) => is_schedule_pending);

  const causeOf = ({ shutdown_problem }: HostPowerStatus) => (shutdown_problem ? formatError(shutdown_problem, i18n) : undefined);
  const causes = new Set(hosts.flatMap((host) => causeOf(host) ?? []));
  const stayedOn = (why: string) => hosts.filter((host) => causeOf(host) === why);

  return (
    <>
      {pending.length > 0 && <Notice tone="warn">{i18n.t('pool_power.pending', { hosts: formatNames(pending) })}</Notice>}
      {[...causes].map((why) => (
        <Notice key={why} tone="warn">
          {i18n.t('pool_power.stayed_on', { hosts: formatNames(stayedOn(why)), why })}
        </Notice>
      ))}
    </>
  );
}
