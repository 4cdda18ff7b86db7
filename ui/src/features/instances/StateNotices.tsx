import type { ErrorCode, Instance } from '../../api/generated/contract';
import { actionDisabledReason } from '../../domain/actions';
import { createHostNamer } from '../../domain/displayNames';
import { toSentence } from '../../domain/errors';
import { formatDuration } from '../../domain/format';
import { phaseOf } from '../../domain/lifecycle';
import { isReplacementRestoring } from '../../domain/restoring';
import { unavailableStorageFor } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Actions, Disclosure, Log, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { RehearsalCard } from './RehearsalCard';
import { RestoreCard } from './RestoreCard';
import type { InstanceProps } from './useInstance';

/** Explains an unusual state: an orphaned instance, a rehearsal, a restore, a failure, missing storage or a slow shutdown. */
export function StateNotices({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const isOverdue = instance.failure?.code === 'shutdown_timed_out';
  const lostStorage = instance.failure ? [] : unavailableStorageFor(instance, host).map(({ name }) => name);
  return (
    <>
      <OrphanCard host={host} instance={instance} />
      {instance.rehearsal && <RehearsalCard id={instance.id} copy={instance.rehearsal} />}
      <RestoreCard instance={instance} />
      {isOverdue ? <OverdueShutdownCard host={host} instance={instance} /> : <FailureNotice instance={instance} />}
      {host.link.state === 'connected' && <AppFaultNotice instance={instance} />}
      {lostStorage.length > 0 && (
        <Notice tone="warn">{i18n.t('instance.disk.lost', { storage: lostStorage.join(', '), host: createHostNamer(i18n).within(host) })}</Notice>
      )}
      {instance.power_cut_after_ms !== undefined && (
        <Notice tone="warn">{i18n.t('instance.power_cut', { duration: formatDuration(instance.power_cut_after_ms, i18n.locale) })}</Notice>
      )}
      {host.link.state === 'connected' && phaseOf(instance) === 'stopping' && !isOverdue && (
        <Card padded>
          <p>{i18n.t('instance.stopping')}</p>
        </Card>
      )}
    </>
  );
}

/** Says that the guest has ignored a shutdown, and lets the user cut its power or keep it. */
function OverdueShutdownCard({ host, instance }: InstanceProps) {
  const session = useSession();
  const i18n = useI18n();
  const blocker = actionDisabledReason('force_stop', instance, host.link);
  const disabledReason = blocker && i18n.format(blocker);

  const keepRunning = () => void session.instances.runAction(host.id, instance, 'start');
  return (
    <Card title={i18n.t('instance.state')} padded>
      <Notice tone="warn">
        <b>{i18n.t('error.shutdown_timed_out')}</b>
        <p>{i18n.t(instance.wanted_running ? 'instance.overdue.restart' : 'instance.overdue.stop')}</p>
      </Notice>
      <Actions>
        <Button icon="plug" kind="danger" disabledReason={disabledReason} onClick={() => void session.instances.runAction(host.id, instance, 'force_stop')}>
          {i18n.t('instance.overdue.power_off')}
        </Button>
        <Button disabledReason={disabledReason} onClick={keepRunning}>
          {i18n.t(instance.wanted_running ? 'instance.overdue.cancel_restart' : 'instance.overdue.keep')}
        </Button>
      </Actions>
    </Card>
  );
}

function AppFaultNotice({ instance: { app } }: { instance: Instance }) {
  const i18n = useI18n();
  if (!app || app.faults.length === 0) return null;

  return (
    <Notice tone="no">
      <b>{i18n.t('apps.fault')}</b>
      {app.faults.map(({ kind, subject }) => (
        <p key={`${kind} ${subject}`}>{i18n.t(`apps.fault.${kind}`, { subject })}</p>
      ))}
    </Notice>
  );
}

/** Explains an orphaned instance. Shown first, because the user never created it. */
function OrphanCard({ host, instance }: InstanceProps) {
  const session = useSession();
  const i18n = useI18n();
  const isNeeded = session.pool((state) => isReplacementRestoring(state.pool, instance));
  if (instance.left_of === undefined) return null;
  if (isNeeded) return <Notice tone="warn">{i18n.t('restoring.keep_orphan', { name: instance.left_of })}</Notice>;

  const blocker = actionDisabledReason('delete', instance, host.link);
  return (
    <Card title={i18n.t('ha.orphan.title', { name: instance.left_of })} padded>
      <p>{i18n.t('ha.orphan', { name: instance.left_of })}</p>
      <Actions>
        <Button
          icon="bin"
          kind="danger"
          disabledReason={blocker && i18n.format(blocker)}
          onClick={() => void session.instances.runAction(host.id, instance, 'delete')}
        >
          {i18n.t('ha.orphan.delete')}
        </Button>
      </Actions>
    </Card>
  );
}

function failureKind(code: ErrorCode, state: Instance['state']): 'engine' | 'network' | 'port_forward' | 'other' {
  if (state === 'failed' && code === 'engine_failed') return 'engine';
  if (state !== 'running' && state !== 'paused') return 'other';
  if (code === 'no_network') return 'network';
  return code === 'port_taken' ? 'port_forward' : 'other';
}

function FailureNotice({ instance }: { instance: Instance }) {
  const i18n = useI18n();
  const { failure } = instance;
  // An orphaned instance is stopped on purpose, which `OrphanCard` already explains in the user's language.
  if (!failure || (instance.left_of !== undefined && failure.code === 'may_run_elsewhere')) return null;
  // `RestoreCard` says what the guest is waiting for.
  if (failure.code === 'restore_incomplete' && instance.restoring) return null;
  if (phaseOf(instance) === 'crashed') {
    return (
      <Notice tone="no">
        <b>{i18n.t('error.guest_panicked')}</b>
        <p>{i18n.t('error.guest_panicked.remedy')}</p>
      </Notice>
    );
  }
  // An instance that is blocked from starting, or runs without its network, has a `failure` but has not failed.
  const hasFailed = instance.state === 'failed';
  return (
    <Card title={i18n.t(hasFailed ? 'instance.failed' : 'instance.state')} padded>
      <div>
        <Notice tone={hasFailed ? 'no' : 'warn'}>
          <b>
            {i18n.t(
              failure.code === 'container_failed' || failure.code === 'pull_failed'
                ? `error.${failure.code}`
                : `failure.${failureKind(failure.code, instance.state)}`,
            )}
          </b>
          {/* The agent's message is in English only. */}
          {i18n.locale.startsWith('en') ? <p>{toSentence(failure.message)}</p> : <Disclosure title={i18n.t('details.technical')}>{failure.message}</Disclosure>}
        </Notice>
        {failure.log !== '' && <Log label={i18n.t('instance.failed.log')} text={failure.log} />}
      </div>
    </Card>
  );
}
