import type { PlannedMigration, PlanExecution, PlanAction } from '../../api/generated/contract';
import { describeError } from '../../domain/errors';
import {
  findDrainedInstances,
  describePlanProgress,
  isPlanActive,
  planMigrations,
  remainingMigrations,
  planProgressPercent,
  describeRevertRestarts,
  findReplacementInstance,
  type HostPlanExecution,
} from '../../domain/planExecution';
import { formatDuration } from '../../domain/format';
import { canControlPower } from '../../domain/health';
import { findHostByAgentId } from '../../domain/migration';
import { createHostNamer } from '../../domain/displayNames';
import { currentInstanceLabel } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Icon, type IconName } from '../../primitives/Icon';
import { Actions, Section, Stack } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { undoPlan } from '../../session/undoPlan';
import { showCommandError } from '../../session/instances';
import styles from './PlanPanel.module.css';

/** Shows the progress of a plan execution, with controls to pause, resume, cancel or revert it. */
export function PlanExecutionSection({ execution }: { execution: HostPlanExecution }) {
  const { host, plan } = execution;
  const session = useSession();
  const i18n = useI18n();
  const drainedHost = session.pool((state) => findDrainedInstances(state.pool, plan)?.host);
  const progressText = session.pool((state) => describePlanProgress(state.pool, plan, i18n));
  const percent = session.pool((state) => planProgressPercent(state.pool, plan));
  const restartWarning = session.pool((state) => describeRevertRestarts(state.pool, plan, i18n));
  const { migrations, done } = planMigrations(plan);
  const control = (action: PlanAction) =>
    void session.platform.call('plan_control', { machine: host, plan: plan.id, action }).catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  const remainingCount = session.pool((state) => remainingMigrations(state.pool, plan).length);
  const simulateRemaining = () => {
    session.simulation.setEnabled(true);
    for (const { instance, to } of remainingMigrations(session.pool.getState().pool, plan)) session.simulation.setDestination(instance, to);
  };
  const isActive = isPlanActive(plan);
  const canInterrupt = session.supports('migration_control');
  const canRevert = !isActive && done > 0 && plan.purpose !== 'undo';
  const revertDisabledReason =
    drainedHost && drainedHost.link.state !== 'connected' ? i18n.t('execution.back.not_yet', { host: createHostNamer(i18n).within(drainedHost) }) : undefined;
  return (
    <Section title={i18n.find(`plan.title.${plan.purpose}`) ?? i18n.t('plan.region')}>
      <Stack>
        <Progress text={progressText} percent={isActive ? percent : undefined} />
        {plan.by_itself === true && <p>{i18n.t('execution.automatic')}</p>}
        <ul className={styles.plain}>
          {migrations.map((migration) => (
            <MigrationStatusItem key={migration.instance} plan={plan} migration={migration} />
          ))}
        </ul>
        {drainedHost?.link.state === 'connected' && drainedHost.usage && (
          <p>
            {i18n.t('execution.up', {
              host: createHostNamer(i18n).title(drainedHost),
              duration: formatDuration(drainedHost.usage.uptime_s * 1000, i18n.locale),
            })}
          </p>
        )}
        {canRevert && restartWarning !== undefined && <p>{restartWarning}</p>}
        <Actions>
          {plan.progress === 'running' && canInterrupt && <Button onClick={() => control('pause')}>{i18n.t('execution.pause')}</Button>}
          {plan.progress === 'paused' && (
            <Button icon="play" onClick={() => control('resume')}>
              {i18n.t('execution.resume')}
            </Button>
          )}
          {plan.progress === 'done' && drainedHost && canControlPower(drainedHost) && (
            <Button icon="again" onClick={() => session.view.getState().openDialog({ kind: 'power', host: drainedHost.id, action: 'restart' })}>
              {i18n.t('execution.restart', { host: createHostNamer(i18n).within(drainedHost) })}
            </Button>
          )}
          {remainingCount > 0 && <Button onClick={simulateRemaining}>{i18n.t('execution.left', { count: remainingCount })}</Button>}
          {canRevert && (
            <Button icon="rewind" disabledReason={revertDisabledReason} onClick={() => void undoPlan(session, execution)}>
              {i18n.t(drainedHost ? 'execution.back' : 'execution.undo')}
            </Button>
          )}
          {/* No "Close" while the drained host is in maintenance mode: one click would discard the option to migrate back. */}
          {(isActive ? canInterrupt : !drainedHost?.draining) && (
            <Button icon="close" onClick={() => control('end')}>
              {i18n.t(isActive ? 'execution.cancel' : 'execution.forget')}
            </Button>
          )}
        </Actions>
      </Stack>
    </Section>
  );
}

const STATE_ICONS: Readonly<Partial<Record<PlannedMigration['state'], IconName>>> = { done: 'check', failed: 'warning', moving: 'arrow' };

function MigrationStatusItem({ plan, migration }: { plan: PlanExecution; migration: PlannedMigration }) {
  const session = useSession();
  const i18n = useI18n();
  const target = session.pool((state) => findHostByAgentId(state.pool, migration.to));
  const replacementId = session.pool((state) => findReplacementInstance(state.pool, plan, migration)?.id);
  const name = session.pool((state) => currentInstanceLabel(state.pool, replacementId ?? migration.instance, migration.name));
  const isAbandoned = migration.state === 'waiting' && (replacementId !== undefined || plan.progress === 'stopped');
  const displayState = isAbandoned ? 'failed' : migration.state;
  const icon = STATE_ICONS[displayState];
  const targetName = target ? createHostNamer(i18n).within(target) : i18n.t('migration.host.unknown');
  const error = replacementId === undefined && migration.problem && describeError(migration.problem, i18n);
  const reason = migration.why && i18n.find(`execution.why.${migration.why}`);
  return (
    <li>
      {icon && <Icon name={icon} size={13} />} {i18n.t(`execution.migration.${displayState}`, { name, host: targetName })}{' '}
      {reason !== undefined && <small>{reason}</small>}
      {replacementId !== undefined && <small>{i18n.t('execution.replaced')}</small>}
      {error && <small>{i18n.join(error.cause, error.remedy)}</small>}
    </li>
  );
}
