// Side sheet that previews a host's drain, lets the user exclude instances, and enters maintenance mode.

import { useState } from 'react';

import type { GeneratedPlan, Move, PlanRequest } from '../../api/generated/contract';
import { ProtectionNotice } from '../../components/ProtectionLosses';
import { createHostNamer, formatNameList, instanceLabel } from '../../domain/displayNames';
import { endpointsOnHost } from '../../domain/endpoints';
import { describeError } from '../../domain/errors';
import { formatDuration, formatList } from '../../domain/format';
import { migrationRestartReason } from '../../domain/migration';
import { executeDisabledReason } from '../../domain/planExecution';
import {
  describeFailoverCapacity,
  describeNoValidHost,
  describeStalePlan,
  isBlockedByLoad,
  planDurationMs,
  plannedMigrations,
  summarizePlan,
  type NameLookup,
} from '../../domain/plans';
import { findInstance, listDuplicateNotes, NO_INSTANCES, type Pool } from '../../domain/pool';
import { changeOfDrain } from '../../domain/protection';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Checkbox } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { PLAN_CHECK_INTERVAL_MS } from '../../session/plans';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { useNameLookup } from '../../session/useNameLookup';
import { useProtectionPreview } from '../../session/useProtectionPreview';
import { useQuery } from '../../session/useQuery';
import styles from './EnterMaintenanceDialog.module.css';

export function EnterMaintenanceDialog({ hostId }: { hostId: string }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { isBusy, close, submit } = useDialogSubmit();
  const [excluded, setExcluded] = useState<readonly string[]>([]);
  const [overcommitsCpu, setOvercommitsCpu] = useState(false);
  const request = { ask: 'drain', machine: hostId, excluded: [...excluded], overcommit_cpu: overcommitsCpu } satisfies PlanRequest;
  const { data: plan, error, reload: reloadPlan } = useQuery('plan_generate', { ask: request });
  const { data: validity, reload: reloadValidity } = useQuery('plan_check', plan && { plan: plan.id }, PLAN_CHECK_INTERVAL_MS);
  const recalculate = () => {
    reloadPlan();
    reloadValidity();
  };
  const nameOf = useNameLookup(plan?.added);
  const migrations = plan ? plannedMigrations(plan.report) : [];
  const protection = useProtectionPreview(plan && changeOfDrain(pool, hostId, migrations));
  const host = pool.hosts.get(hostId);
  if (!host) return null;

  const namer = createHostNamer(i18n);
  const { compare } = new Intl.Collator(i18n.locale, { numeric: true });
  const instances = [...(pool.instances.get(hostId) ?? NO_INSTANCES)].sort((a, b) => compare(a.spec.name, b.spec.name));
  const stranded = plan?.report.stranded ?? [];
  const isStale = validity !== undefined && validity.standing !== 'holds';
  const failure = error && describeError(error, i18n);
  const networkBlocker = migrations.length > 0 ? executeDisabledReason(pool, request) : undefined;
  const findDisabledReason = () => {
    if (failure) return failure.cause;
    if (!plan) return i18n.t('plan.asking');
    if (isStale) return i18n.t('plan.stale');
    if (stranded.length > 0) return i18n.t('maintenance.blocked');
    return networkBlocker ? i18n.format(networkBlocker) : protection.disabledReason;
  };
  const disabledReason = findDisabledReason();
  const enter = (planId: string) => {
    const entered = session.platform.call('maintenance_enter', { host: hostId, plan: planId });
    // The usual cause of a refusal is that the pool has changed.
    entered.then(() => protection.verify({ kind: 'drain', name: namer.within(host), plan: planId }), recalculate);
    void submit(entered, { key: 'maintenance.entered', values: { host: namer.title(host) } });
  };
  const previewOnMap = () => {
    close();
    void session.plans.generate(request);
  };

  return (
    <FormDialog
      title={i18n.t('maintenance.ask', { host: namer.within(host) })}
      subtitle={i18n.t('maintenance.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('maintenance.enter'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={
        <div className={styles.summary} role="status">
          {(failure !== undefined || isStale) && (
            <Notice tone={failure ? 'no' : 'warn'}>
              <p>{failure ? i18n.join(failure.cause, failure.remedy) : i18n.t('plan.stale')}</p>
              {validity?.standing === 'changed' && <p>{i18n.format(describeStalePlan(validity.change, nameOf))}</p>}
              <Button small icon="again" onClick={recalculate}>
                {i18n.t('plan.again')}
              </Button>
            </Notice>
          )}
          {!failure && !isStale && <p>{plan ? describeDrain(request, plan, nameOf, i18n) : i18n.t('plan.asking')}</p>}
          {stranded.length > 0 && (
            <Actions>
              <Button small onClick={() => setExcluded([...new Set([...excluded, ...stranded.map(({ instance }) => instance)])])}>
                {i18n.t('maintenance.exclude_stranded', { count: stranded.length })}
              </Button>
            </Actions>
          )}
          {networkBlocker && <Notice tone="warn">{i18n.format(networkBlocker)}</Notice>}
          {!networkBlocker && <ProtectionNotice preview={protection} />}
        </div>
      }
      onClose={close}
      onSubmit={() => {
        if (plan && disabledReason === undefined && !isBusy) enter(plan.id);
      }}
    >
      {instances.length > 0 && (
        <fieldset className={styles.instances}>
          <legend>{i18n.t('maintenance.instances')}</legend>
          <Actions>
            <Button small onClick={() => setExcluded(excluded.length > 0 ? [] : instances.map(({ id }) => id))}>
              {i18n.t(excluded.length > 0 ? 'maintenance.include_all' : 'maintenance.exclude_all')}
            </Button>
            <Button small icon="map" onClick={previewOnMap}>
              {i18n.t('maintenance.map')}
            </Button>
          </Actions>
          {instances.map((instance) => {
            const { id } = instance;
            const isExcluded = excluded.includes(id);
            const refused = stranded.find((candidate) => candidate.instance === id);
            const migration = migrations.findLast((candidate) => candidate.instance === id);
            const describe = () => {
              if (isExcluded) return i18n.t('maintenance.stays');
              if (refused)
                return i18n.t('maintenance.stranded', {
                  reasons: formatList(describeNoValidHost(refused.nearest, refused.refusals, nameOf).map(i18n.format), i18n.locale),
                });
              // A blocked plan has no migrations, not even for the instances that fit.
              return migration ? describeMigration(pool, migration, nameOf, i18n) : i18n.t(plan ? 'maintenance.undecided' : 'plan.asking');
            };
            return (
              <div key={id} data-stranded={refused !== undefined}>
                <Checkbox
                  label={instanceLabel(instance, listDuplicateNotes(pool))}
                  hint={describe()}
                  checked={!isExcluded}
                  onCheck={(isIncluded) => setExcluded(isIncluded ? excluded.filter((other) => other !== id) : [...excluded, id])}
                />
              </div>
            );
          })}
        </fieldset>
      )}
      {(overcommitsCpu || (plan && isBlockedByLoad(plan.report))) && (
        <Checkbox label={i18n.t('plan.drain.overcommit')} hint={i18n.t('plan.drain.overcommit.line')} checked={overcommitsCpu} onCheck={setOvercommitsCpu} />
      )}
      {plan && <SideEffects plan={plan} hostId={hostId} nameOf={nameOf} />}
    </FormDialog>
  );
}

/** What the drain does beyond migrating the host's own instances. */
function SideEffects({ plan: { report }, hostId, nameOf }: { plan: GeneratedPlan; hostId: string; nameOf: NameLookup }) {
  const i18n = useI18n();
  const others = [
    ...new Set(plannedMigrations(report).flatMap(({ instance, reason, from }) => (from !== hostId && reason.reason !== 'drain' ? [instance] : []))),
  ];
  const { recovery } = report.after;
  return (
    <>
      {report.power.map(({ change, machine: host }) => (
        <p key={host}>{i18n.t(`plan.power.${change}`, { host: nameOf(host) })}</p>
      ))}
      {others.length > 0 && (
        <p>
          {i18n.t('maintenance.others', {
            names: formatNameList(
              others.map((id) => nameOf(id)),
              i18n,
            ),
          })}
        </p>
      )}
      {report.steps.length > 0 && recovery.verdict === 'stranding' && (
        <Notice tone="warn">
          <p>{i18n.t('plan.recovery.after', { recovery: i18n.format(describeFailoverCapacity(recovery, nameOf)) })}</p>
          {recovery.stranded.slice(0, 1).map(({ instance, name, nearest, refusals }) => (
            <p key={instance}>
              {i18n.t('maintenance.recovery_cause', {
                name,
                reasons: formatList(describeNoValidHost(nearest, refusals, nameOf).map(i18n.format), i18n.locale),
              })}
            </p>
          ))}
        </Notice>
      )}
    </>
  );
}

function describeDrain(request: Extract<PlanRequest, { ask: 'drain' }>, { report }: GeneratedPlan, nameOf: NameLookup, i18n: I18n): string {
  const summary = i18n.format(summarizePlan(request, report, nameOf));
  const durationMs = planDurationMs(report);

  // The planner estimates no time for stopped instances, and a lower bound of zero says nothing.
  return i18n.join(summary, durationMs >= 1000 ? i18n.t('maintenance.duration', { duration: formatDuration(durationMs, i18n.locale) }) : undefined);
}

/** Describes the destination and the method, why a restart is needed, and any change of address. */
function describeMigration(pool: Pool, { instance, to, how, duration_s: seconds }: Move, nameOf: NameLookup, i18n: I18n): string {
  const located = findInstance(pool, instance);
  const target = pool.hosts.get(to);
  const restartCause = located && target && how === 'cold' ? migrationRestartReason(located.instance, located.host, target) : undefined;
  const addresses = located && target ? endpointsOnHost(pool, located.instance, target, i18n) : [];
  const method =
    located?.instance.wanted_running === false
      ? i18n.t('maintenance.stopped')
      : i18n.t(`plan.how.${how}`, { duration: formatDuration(seconds * 1000, i18n.locale) });
  return i18n.join(
    i18n.t('maintenance.migrates', { host: nameOf(to), method }),
    restartCause && i18n.format(restartCause),
    addresses.length > 0 ? i18n.t('migration.reached', { addresses: formatList(addresses, i18n.locale) }) : undefined,
  );
}
