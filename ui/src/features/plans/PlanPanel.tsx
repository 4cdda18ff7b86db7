// Side panel that previews a plan (drain, host failure, rebalancing, consolidation or capacity simulation) and
// executes it.

import type { HostDisks, GeneratedPlan, Move, PlanRequest, PlanReport, PoolState, PowerChange } from '../../api/generated/contract';
import { ProtectionNotice } from '../../components/ProtectionLosses';
import { executeDisabledReason, listPlanExecutions, findRevertingPlan } from '../../domain/planExecution';
import { describeError } from '../../domain/errors';
import { formatAge, formatDuration, formatList, formatPercent } from '../../domain/format';
import { formatStorages } from '../../domain/storageChoice';
import { findSharedStorage } from '../../domain/storagePools';
import { migrationRestartReason } from '../../domain/migration';
import { formatNameWithNote, formatNameList } from '../../domain/displayNames';
import {
  describeStalePlan,
  planDurationMs,
  assessFailureImpact,
  planMetrics,
  summarizePlan,
  isHostDisconnected,
  isMigration,
  isBlockedByLoad,
  groupSkippedInstances,
  describeMigrationReason,
  plannedMigrations,
  describeNoValidHost,
  describeFailoverCapacity,
  type PlanMetric,
  type NameLookup,
} from '../../domain/plans';
import { currentInstanceLabel, findInstance } from '../../domain/pool';
import { changeOfDrain, changeOfMigrations } from '../../domain/protection';
import { endpointsOnHost } from '../../domain/endpoints';
import { completeReplica } from '../../domain/replicas';
import { syncStateOf } from '../../domain/synchronousReplication';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Icon } from '../../primitives/Icon';
import { Actions, Disclosure, Notice, Panel, Section, Stack } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useRestrictions } from '../../session/usePractice';
import { useProtectionPreview, type ProtectionPreview } from '../../session/useProtectionPreview';
import { PlanExecutionSection } from './PlanExecutionSection';
import { MetricsTable } from './MetricsTable';
import styles from './PlanPanel.module.css';
import { useNameLookup } from '../../session/useNameLookup';

/** Shows the plan's migrations with their reasons, the resulting pool metrics, and the instances it cannot place. */
export function PlanPanel() {
  const session = useSession();
  const i18n = useI18n();
  const { request, isLoading, plan: generated, error: failure } = session.plans.store();
  const pool = session.pool((state) => state.pool);
  const execution = listPlanExecutions(pool).find(({ plan }) => plan.id === generated?.id);
  const nameOf = useNameLookup();
  const close = () => session.view.getState().navigate({ page: 'pool' });
  if (!request) return null;
  const isHostUnreachable = request.ask === 'failure' && isHostDisconnected(pool, request.machine);
  const titleOverride = execution && findRevertingPlan(pool, execution.plan) ? 'back' : undefined;
  return (
    <Panel
      region={i18n.t('plan.region')}
      title={
        'machine' in request
          ? i18n.t(isHostUnreachable ? 'plan.title.lost.of' : `plan.title.${titleOverride ?? request.ask}.of`, { host: nameOf(request.machine) })
          : i18n.t(`plan.title.${titleOverride ?? request.ask}`)
      }
      subtitle={i18n.t(
        isLoading
          ? 'plan.asking'
          : execution
            ? 'plan.line.begun'
            : isHostUnreachable
              ? 'plan.line.lost'
              : request.ask === 'failure'
                ? 'plan.line.failure'
                : 'plan.line',
      )}
      closeLabel={i18n.t('instance.close')}
      onClose={close}
    >
      {failure && <PlanError request={request} />}
      {generated && <PlanDetails request={request} generated={generated} />}
    </Panel>
  );
}

function PlanError({ request }: { request: PlanRequest }) {
  const session = useSession();
  const i18n = useI18n();
  const failure = session.plans.store((state) => state.error);
  if (!failure) return null;
  const { cause, remedy, details } = describeError(failure.error, i18n);
  return (
    <Stack>
      <Notice tone="no">
        <b>{cause}</b>
        {remedy !== undefined && <p>{remedy}</p>}
        <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
      </Notice>
      <RecalculateButton request={request} />
    </Stack>
  );
}

function RecalculateButton({ request }: { request: PlanRequest }) {
  const session = useSession();
  const i18n = useI18n();
  const isLoading = session.plans.store((state) => state.isLoading);
  return (
    <Actions>
      <Button icon="again" disabledReason={isLoading ? i18n.t('plan.asking') : undefined} onClick={() => void session.plans.generate(request)}>
        {i18n.t('plan.again')}
      </Button>
    </Actions>
  );
}

function PlanDetails({ request, generated: { id, report, added: hypotheticalHosts } }: { request: PlanRequest; generated: GeneratedPlan }) {
  const i18n = useI18n();
  const session = useSession();
  const nameOf = useNameLookup(hypotheticalHosts);
  const migrationCount = plannedMigrations(report).length;
  const pool = session.pool((state) => state.pool);
  const execution = listPlanExecutions(pool).find(({ plan }) => plan.id === id);
  const isExecutable = report.kind !== 'what_if' && request.ask !== 'failure' && !execution;
  const change =
    request.ask === 'drain' ? changeOfDrain(pool, request.machine, plannedMigrations(report)) : changeOfMigrations(pool, plannedMigrations(report));
  const protection = useProtectionPreview(isExecutable ? change : undefined);
  if (execution) return <PlanExecutionSection execution={findRevertingPlan(pool, execution.plan) ?? execution} />;
  const impacts = request.ask === 'failure' ? assessFailureImpact(pool, request.machine) : [];
  // Free capacity on other hosts is irrelevant if no instance can fail over without its disk.
  const isUnrecoverable = impacts.length > 0 && impacts.every(({ outcome }) => outcome === 'not');
  // The per-instance outcomes are more informative than a headline stating that there is enough capacity.
  const isHeadlineRedundant = impacts.length > 0 && report.stranded.length === 0;
  return (
    <>
      <StalePlanNotice request={request} />
      {!isUnrecoverable && !isHeadlineRedundant && (
        <p className={styles.headline} data-tone={report.stranded.length > 0 ? 'no' : 'plain'}>
          {i18n.format(summarizePlan(request, report, nameOf))}
        </p>
      )}
      {request.ask === 'drain' && (isBlockedByLoad(report) || request.overcommit_cpu === true) && <p>{i18n.t('plan.drain.overcommit.line')}</p>}
      {request.ask === 'drain' && isBlockedByLoad(report) && (
        <Actions>
          <Button onClick={() => void session.plans.generate({ ...request, overcommit_cpu: true })}>{i18n.t('plan.drain.overcommit')}</Button>
        </Actions>
      )}
      {!isUnrecoverable && <StrandedInstanceList plan={report} nameOf={nameOf} />}
      {request.ask === 'failure' ? (
        <FailoverOutcomeSection hostId={request.machine} nameOf={nameOf} />
      ) : (
        <DataLossSection hosts={report.disks_lost} nameOf={nameOf} />
      )}
      <ProtectionNotice preview={protection} />
      {/* The metrics of a partial drain count the host twice: once drained, and once with its excluded instances. */}
      {!isUnrecoverable && !(request.ask === 'drain' && request.excluded?.length) && <MetricsSection plan={report} nameOf={nameOf} />}
      <PowerChangesSection changes={report.power} nameOf={nameOf} />
      {request.ask !== 'failure' && <MigrationsSection plan={report} nameOf={nameOf} />}
      <UnchangedSection plan={report} nameOf={nameOf} />
      {/* A capacity simulation describes a hypothetical pool, so it cannot be executed. */}
      {report.kind !== 'what_if' && migrationCount + report.power.length > 0 && <ExecutePlanButton request={request} planId={id} protection={protection} />}
      {request.ask !== 'failure' && (
        <p className={styles.found}>
          {i18n.t(report.found_by.proven_optimal ? 'plan.found.best' : 'plan.found.search', {
            ms: Math.max(1, Math.round(report.took_ms)),
          })}
        </p>
      )}
    </>
  );
}

/** Button that executes the plan or, for a host failure, opens the manual failover dialog. */
function ExecutePlanButton({ request, planId, protection }: { request: PlanRequest; planId: string; protection: ProtectionPreview }) {
  const session = useSession();
  const nameOf = useNameLookup();
  const restrictionOn = useRestrictions();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const blocker = executeDisabledReason(pool, request);
  const stale = session.plans.store((state) => state.stale);
  const failedHostId = request.ask === 'failure' ? request.machine : undefined;
  if (failedHostId !== undefined && blocker === undefined) {
    return (
      <div className={styles.end}>
        <Button kind="primary" icon="play" onClick={() => session.view.getState().openDialog({ kind: 'manual_failover', host: failedHostId })}>
          {i18n.t('manual_failover.open')}
        </Button>
      </div>
    );
  }
  const disabledReason = restrictionOn('execute_plan') ?? (blocker ? i18n.format(blocker) : stale ? i18n.t('plan.stale') : protection.disabledReason);
  const execute = async () => {
    try {
      if (request.ask === 'drain') await session.platform.call('maintenance_enter', { host: request.machine, plan: planId });
      else await session.platform.call('plan_apply', { plan: planId });
      protection.verify(request.ask === 'drain' ? { kind: 'drain', name: nameOf(request.machine), plan: planId } : { kind: 'plan', plan: planId });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
      // Nothing has migrated, so recalculate the plan immediately.
      void session.plans.generate({ ...request });
    }
  };
  return (
    <div className={styles.end}>
      <Button kind="primary" icon="play" disabledReason={disabledReason} onClick={() => void execute()}>
        {i18n.t('plan.apply')}
      </Button>
      {/* Show the reason as text, so that the user need not hover over the disabled button. */}
      <p className={styles.quiet} aria-hidden={disabledReason !== undefined}>
        {disabledReason ?? i18n.t(request.ask === 'drain' ? 'plan.apply.line.drain' : 'plan.apply.line')}
      </p>
    </div>
  );
}

function StalePlanNotice({ request }: { request: PlanRequest }) {
  const session = useSession();
  const i18n = useI18n();
  const nameOf = useNameLookup();
  const stale = session.plans.store((state) => state.stale);
  if (!stale) return null;
  return (
    <div className={styles.stale} role="status">
      <Notice tone="warn">
        <b>{i18n.t('plan.stale')}</b>
        {stale.change && <p>{i18n.format(describeStalePlan(stale.change, nameOf))}</p>}
      </Notice>
      <RecalculateButton request={request} />
    </div>
  );
}

/** Lists the data at risk if a host never returns: entire disks, or the writes since the last replication. */
function DataLossSection({ hosts, nameOf }: { hosts: readonly HostDisks[]; nameOf: NameLookup }) {
  const i18n = useI18n();
  const now = useNow(10_000);
  const pool = useSession().pool((state) => state.pool);
  const describeLoss = (id: string, instance: string, size: number) => {
    const found = findInstance(pool, id);
    const others = [...pool.hosts.values()].filter((other) => other.id !== found?.host.id);
    const storage = found && others.map((other) => findSharedStorage(found.instance, found.host, other)).find((name) => name !== undefined);
    if (storage !== undefined) return i18n.t('plan.lost.nothing', { instance, storage });
    if (found && syncStateOf(found.instance) === 'in_sync') return i18n.t('sync.plan.lost', { instance });
    const replicatedAt = found && completeReplica(found.instance)?.taken_at;
    if (replicatedAt === undefined) return i18n.t('plan.lost.disk', { instance, size });
    return i18n.t('plan.lost.since', { instance, age: formatAge(new Date(replicatedAt), new Date(now), i18n.locale) });
  };
  return hosts.map(({ machine: host, instances }) => (
    <Section key={host} title={i18n.t('plan.lost', { host: nameOf(host) })}>
      <ul className={styles.plain}>
        {instances.map(({ instance, name, size_mib: size }) => (
          <li key={instance}>{describeLoss(instance, name, size)}</li>
        ))}
      </ul>
    </Section>
  ));
}

/** Groups a failed host's instances by how they would recover. Free capacity alone does not recover an instance. */
function FailoverOutcomeSection({ hostId, nameOf }: { hostId: string; nameOf: NameLookup }) {
  const { supports } = useSession();
  const i18n = useI18n();
  const now = useNow(10_000);
  const session = useSession();
  const pool = session.pool((state) => state.pool);
  const impacts = assessFailureImpact(pool, hostId);
  const recreateDiskless = async () => {
    for (const { instance, outcome } of impacts) {
      const { spec } = instance;
      if (outcome === 'anew') await session.instances.create({ name_prefix: spec.name, spec }, null);
    }
  };
  return (['by_itself', 'replaced', 'awaited', 'by_hand', 'anew', 'not'] as const).map((kind) => {
    const group = impacts.filter(({ outcome }) => outcome === kind);
    if (group.length === 0) return null;
    return (
      <Section key={kind} title={i18n.t(`plan.fate.${kind}`, { count: group.length })}>
        <ul className={styles.plain}>
          {group.map(({ instance, replicaHostId }) => {
            const { id, spec } = instance;
            const name = formatNameWithNote(spec);
            const replicatedAt = completeReplica(instance)?.taken_at;
            return (
              <li key={id}>
                {replicaHostId === undefined || replicatedAt === undefined
                  ? name
                  : i18n.t(syncStateOf(instance) === 'in_sync' ? 'sync.plan.from' : 'plan.fate.from', {
                      name,
                      host: nameOf(replicaHostId),
                      age: formatAge(new Date(replicatedAt), new Date(now), i18n.locale),
                    })}
              </li>
            );
          })}
        </ul>
        {kind === 'anew' && isHostDisconnected(pool, hostId) && (
          <Stack>
            <p className={styles.quiet}>{i18n.t('plan.fate.anew.line', { host: nameOf(hostId) })}</p>
            <Actions>
              <Button icon="play" onClick={() => void recreateDiskless()}>
                {i18n.t('plan.fate.anew.start', { count: group.length })}
              </Button>
            </Actions>
          </Stack>
        )}
        {kind === 'awaited' && <p className={styles.quiet}>{i18n.t('plan.fate.awaited.line', { host: nameOf(hostId) })}</p>}
        {kind === 'not' && (
          <p className={styles.quiet}>
            {i18n.t(isHostDisconnected(pool, hostId) ? 'plan.fate.not.lost' : supports('backups') ? 'plan.fate.not.line' : 'practice.unreplicated.several', {
              host: nameOf(hostId),
            })}
          </p>
        )}
      </Section>
    );
  });
}

function StrandedInstanceList({ plan, nameOf }: { plan: PlanReport; nameOf: NameLookup }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  if (plan.stranded.length === 0) return null;
  return (
    <ul className={styles.stranded}>
      {plan.stranded.map((stranded) => (
        <li key={stranded.instance}>
          <Icon name="warning" size={14} />
          <div>
            <b>{currentInstanceLabel(pool, stranded.instance, stranded.name)}</b>
            {describeNoValidHost(stranded.nearest, stranded.refusals, nameOf).map((reason) => (
              <p key={reason.key}>{i18n.format(reason)}</p>
            ))}
          </div>
        </li>
      ))}
    </ul>
  );
}

function formatMetric(metric: PlanMetric, value: number, i18n: I18n): string {
  switch (metric.unit) {
    case 'percent':
      return formatPercent(value, i18n.locale);
    case 'points':
      return i18n.t('plan.figure.points', { value });
    case 'watts':
      return i18n.t('plan.figure.watts', { value });
    case 'count':
      return String(value);
  }
}

/** Compares the pool's metrics and failover capacity before and after the plan. Unchanged values are shown once. */
function MetricsSection({ plan, nameOf }: { plan: PlanReport; nameOf: NameLookup }) {
  const i18n = useI18n();
  const rows = planMetrics(plan).map((metric) => ({
    label: i18n.t(`plan.figure.${metric.name}`),
    before: formatMetric(metric, metric.before, i18n),
    after: formatMetric(metric, metric.after, i18n),
  }));
  const [recoveryBefore, recoveryAfter] = [plan.before.recovery, plan.after.recovery].map((recovery) =>
    i18n.format(describeFailoverCapacity(recovery, nameOf)),
  );
  const hasChanges = recoveryBefore !== recoveryAfter || rows.some(({ before, after }) => before !== after);
  return (
    <Section title={i18n.t(hasChanges ? 'plan.figures' : 'plan.figures.now')}>
      <MetricsTable rows={rows} />
      <p className={styles.method}>{i18n.t('plan.figures.line')}</p>
      <ul className={styles.verdict}>
        {recoveryBefore === recoveryAfter ? (
          <FailoverCapacityItem state={plan.after} text={i18n.t(hasChanges ? 'plan.recovery.same' : 'plan.recovery.now', { recovery: recoveryAfter ?? '' })} />
        ) : (
          <>
            <FailoverCapacityItem state={plan.before} text={i18n.t('plan.recovery.before', { recovery: recoveryBefore ?? '' })} />
            <FailoverCapacityItem state={plan.after} text={i18n.t('plan.recovery.after', { recovery: recoveryAfter ?? '' })} />
          </>
        )}
      </ul>
    </Section>
  );
}

/** States whether the pool can tolerate a host failure, with a status dot. */
function FailoverCapacityItem({ state: { recovery }, text }: { state: PoolState; text: string }) {
  return (
    <li data-tone={recovery.verdict}>
      <i aria-hidden="true" />
      {text}
    </li>
  );
}

function PowerChangesSection({ changes, nameOf }: { changes: readonly PowerChange[]; nameOf: NameLookup }) {
  const i18n = useI18n();
  if (changes.length === 0) return null;
  return (
    <Section title={i18n.t('plan.power')}>
      <ul className={styles.plain}>
        {changes.map(({ change, machine: host }) => (
          <li key={host}>{i18n.t(`plan.power.${change}`, { host: nameOf(host) })}</li>
        ))}
      </ul>
    </Section>
  );
}

function MigrationsSection({ plan, nameOf }: { plan: PlanReport; nameOf: NameLookup }) {
  const i18n = useI18n();
  if (plan.steps.length === 0) return null;
  const count = plannedMigrations(plan).length;
  const duration = formatDuration(planDurationMs(plan), i18n.locale);
  return (
    <Section title={i18n.t('plan.steps')}>
      <p className={styles.quiet}>{i18n.t('plan.steps.line', { count, duration })}</p>
      <ol className={styles.steps}>
        {plan.steps.map((step, index) => (
          // Steps have no ID, so the index is the key.
          <li key={index} data-several={step.moves.length > 1}>
            {step.moves.length > 1 && <h4>{i18n.t('plan.step.together', { count: step.moves.length })}</h4>}
            <ul>
              {step.moves.map((migration) => (
                <PlannedMigrationItem key={migration.instance} migration={migration} nameOf={nameOf} />
              ))}
            </ul>
          </li>
        ))}
      </ol>
    </Section>
  );
}

function PlannedMigrationItem({ migration, nameOf }: { migration: Move; nameOf: NameLookup }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const reason = describeMigrationReason(migration, nameOf);
  const isTransferred = isMigration(migration);
  const located = findInstance(pool, migration.instance);
  const target = pool.hosts.get(migration.to);
  const addresses = located && target ? endpointsOnHost(pool, located.instance, target, i18n) : [];
  const restartCause =
    isTransferred && located && target && migration.how === 'cold' ? migrationRestartReason(located.instance, located.host, target) : undefined;
  return (
    <li className={styles.move}>
      <p>
        <b>{currentInstanceLabel(pool, migration.instance, migration.name)}</b>
        {migration.from !== null && <span>{nameOf(migration.from)}</span>}
        <Icon name="arrow" size={12} />
        <span>{nameOf(migration.to)}</span>
      </p>
      <small>
        {isTransferred && i18n.t(`plan.how.${migration.how}`, { duration: formatDuration(migration.duration_s * 1000, i18n.locale) })}
        {isTransferred && reason && ' · '}
        {reason && i18n.format(reason)}
      </small>
      {migration.storages && <small>{i18n.t('storage.chosen', { storages: formatStorages(migration.storages, i18n) })}</small>}
      {restartCause && <small>{i18n.format(restartCause)}</small>}
      {addresses.length > 0 && <small>{i18n.t('migration.reached', { addresses: formatList(addresses, i18n.locale) })}</small>}
    </li>
  );
}

/** Further groups are counted instead of listed. */
const MAX_UNCHANGED_GROUPS = 12;

function UnchangedSection({ plan, nameOf }: { plan: PlanReport; nameOf: NameLookup }) {
  const i18n = useI18n();
  const pool = useSession().pool((state) => state.pool);
  const groups = groupSkippedInstances(plan, nameOf, (id, name) => currentInstanceLabel(pool, id, name));
  if (groups.length === 0) return null;
  const hiddenCount = groups.slice(MAX_UNCHANGED_GROUPS).reduce((sum, { names }) => sum + Math.max(1, names.length), 0);
  return (
    <Section title={i18n.t('plan.left')}>
      <ul className={styles.left}>
        {groups.slice(0, MAX_UNCHANGED_GROUPS).map(({ names, reasons }) => (
          <li key={JSON.stringify(reasons)}>
            {names.length > 0 && <b>{formatNameList(names, i18n)}</b>}
            {reasons.map((reason) => (
              <p key={reason.key}>{i18n.format(reason)}</p>
            ))}
          </li>
        ))}
      </ul>
      {hiddenCount > 0 && <p className={styles.quiet}>{i18n.t('placement.more', { count: hiddenCount })}</p>}
    </Section>
  );
}
