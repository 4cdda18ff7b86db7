// Translates the app's commands into the simulator's requests. Commands name objects by ID, and actions by name.

import type { BatchStepStatus, CommandResults, GeneratedPlan, InstanceRequest, PolicyName } from '../../api/generated/contract';
import type { Action, Automation } from '../../api/generated/practice';
import { SIMULATED_ACTIONS } from '../../domain/practiceRestrictions';
import { currentI18n } from '../../i18n/useI18n';
import type { CommandArgs, CommandName } from '../platform';
import type { PracticeController } from './controller';
import { refusal, toRefusal } from './errors';
import type { PlanSteps, PlanTracker } from './planTracker';
import { toPoolView } from './poolView';

/** A handler returns undefined for a variant of its command that is not modelled. */
export type CommandHandlers = { readonly [Name in CommandName]?: (args: CommandArgs<Name>) => CommandResults[Name] | undefined };

/** Returns the item, or refuses the command if it has been removed since the UI last saw it. */
function required<Item>(item: Item | undefined): Item {
  if (item === undefined) throw refusal(currentI18n().t('practice.error.gone'));
  return item;
}

export function createCommandHandlers(practice: PracticeController, plans: PlanTracker, getPolicy: () => PolicyName): CommandHandlers {
  const { request } = practice;
  const state = practice.store.getState;
  const hostName = (id: string) => required(state().snapshot.hosts.find((host) => host.id === id)).config.name;
  const hostId = (name: string) => required(state().snapshot.hosts.find(({ config }) => config.name === name)).id;
  const instanceOf = (id: string) => required(state().snapshot.instances.find((instance) => instance.id === id));
  const serviceOf = (id: string) => required(state().snapshot.services.find((service) => service.id === id)).config;
  const viewOf = (id: string) => required(toPoolView(state()).instances.find(({ instance }) => instance.id === id)).instance;
  /** A request describes a template, or an existing instance that is being dragged. */
  const templateOf = ({ spec }: InstanceRequest) =>
    required(state().snapshot.instances.find(({ name }) => name === spec.name)?.template ?? state().setup.templates.find(({ name }) => name === spec.image));

  const apply = (...actions: readonly Action[]) => {
    practice.apply(...actions);
    return null;
  };
  /** The batch ends at once, so nothing asks for its progress or cancels it. */
  const runBatch = <Target>(targets: readonly Target[], toAction: (target: Target) => Action) =>
    targets.map((target): BatchStepStatus => {
      try {
        apply(toAction(target));
        return { state: 'succeeded', error: null };
      } catch (thrown) {
        return { state: 'failed', error: toRefusal(thrown, state().restrictions).error };
      }
    });
  const setAutomation = (change: Partial<Automation>) => apply({ kind: 'set_automation', automation: { ...state().snapshot.automation, ...change } });

  let latestPlan: GeneratedPlan | undefined;
  const executeSteps = (
    plan: { id?: string; purpose: string; steps: PlanSteps },
    power: GeneratedPlan['report']['power'] = [],
    preparation: readonly Action[] = [],
  ) => {
    const hostsTo = (kind: 'wake' | 'sleep') => power.filter(({ change }) => change === kind).map(({ machine }) => hostName(machine));
    const steps = plan.steps.map((step) => step.map(({ name, to }) => ({ instance: name, host: hostName(to) })));
    const before = state();
    apply(...preparation, { kind: 'execute_plan', wake: hostsTo('wake'), steps, suspend: hostsTo('sleep') });
    if (steps.flat().length > 0) plans.add(plan, before);
    return '';
  };
  const executePlan = (id: string, preparation?: readonly Action[]) => {
    if (latestPlan?.id !== id || request('plan_check', { plan: id }).standing !== 'holds') throw refusal(currentI18n().t('plan.stale'));
    const { kind, steps, power } = latestPlan.report;
    const migrations = steps.map(({ moves }) => moves.map(({ instance, name, from, to }) => ({ instance, name, from: from ?? '', to })));
    return executeSteps({ id, purpose: kind, steps: migrations }, power, preparation);
  };
  const undoPlan = (id: string) => {
    const { purpose, steps } = required(plans.list(state()).find((execution) => execution.id === id));
    const reversed = steps.map(({ moves }) =>
      moves.filter((migration) => migration.state === 'done').map(({ instance, name, from, to }) => ({ instance, name, from: to, to: from })),
    );
    const suspended = state().snapshot.hosts.filter(({ id: host, power }) => power === 'suspended' && reversed.flat().some(({ to }) => to === host));
    const drained = purpose === 'drain' ? steps.flatMap(({ moves }) => moves).find(({ state: progress }) => progress === 'done')?.from : undefined;
    const isClosed = toPoolView(state()).machines.some(({ id: host, draining }) => host === drained && draining);
    executeSteps(
      { purpose: 'undo', steps: reversed.reverse() },
      suspended.map((host) => ({ change: 'wake', machine: host.id })),
      drained !== undefined && isClosed ? [{ kind: 'set_draining', host: hostName(drained), draining: false }] : [],
    );
  };

  return {
    placement_preview: (args) => request('placement_preview', { template: templateOf(args.request), policy: getPolicy() }),
    placement_reserve: (args) => request('placement_reserve', { template: templateOf(args.request), policy: getPolicy() }),
    recovery_check: () => request('recovery_check', { policy: getPolicy() }),

    instance_create: ({ machine, request: instanceRequest }) => {
      apply({ kind: 'create_instance', template: templateOf(instanceRequest), name: null, host: machine && hostName(machine) });
      return viewOf(required(state().snapshot.instances.at(-1)).id);
    },
    instance_act: ({ instance, action }) => {
      const kind = SIMULATED_ACTIONS[action];
      return kind && apply({ kind, instance: instanceOf(instance).name });
    },
    instances_act: ({ instances, action }) => {
      const kind = SIMULATED_ACTIONS[action];
      return kind && runBatch(instances, (id) => ({ kind, instance: instanceOf(id).name }));
    },
    instances_replicate: ({ targets }) =>
      runBatch(targets, ({ instance, to, every_minutes: minutes }) => ({
        kind: 'set_replication',
        instance: instanceOf(instance).name,
        replication: { host: hostName(to), every_minutes: minutes },
      })),
    instance_migrate: ({ instance: id, action }) => {
      const instance = instanceOf(id).name;
      if (action.kind === 'stay') return undefined;
      if (action.kind === 'move') apply({ kind: 'migrate_instance', instance, host: hostName(action.to) });
      else
        apply({
          kind: 'set_replication',
          instance,
          replication: action.kind === 'copy' ? { host: hostName(action.to), every_minutes: action.every_minutes } : null,
        });
      return viewOf(id);
    },
    replica_promote: ({ instance }) => apply({ kind: 'promote_replica', instance: instanceOf(instance).name }),

    service_scale: ({ service, scale }) =>
      apply({
        kind: 'set_service',
        service: { ...serviceOf(service), members_min: scale.members_min, members_max: scale.members_max, cpu_percent: scale.cpu_percent ?? null },
      }),
    delete_service: ({ id: service }) => apply({ kind: 'delete_service', service: serviceOf(service).name }),

    ha_enable: () => setAutomation({ high_availability: true }),
    ha_disable: () => setAutomation({ high_availability: false }),
    automation_set: ({ change: { balance, save_power: savePower } }) =>
      setAutomation({ ...(balance !== undefined && { rebalancing: balance }), ...(savePower !== undefined && { power_saving: savePower }) }),

    plan_generate: ({ ask }) => {
      const startedAt = performance.now();
      latestPlan = request('plan_make', { ask });
      latestPlan.report.took_ms = performance.now() - startedAt;
      return latestPlan;
    },
    plan_check: (args) => request('plan_check', args),
    plan_apply: ({ plan }) => executePlan(plan),
    migrations_apply: ({ steps }) => {
      const migrations = steps.map((step) =>
        step.map(({ instance, to }) => ({ instance, name: instanceOf(instance).name, from: hostId(instanceOf(instance).host), to })),
      );
      return executeSteps({ purpose: 'chosen', steps: migrations });
    },
    plan_control: ({ plan, action }) => {
      if (action === 'undo') undoPlan(plan);
      else if (action === 'end') plans.forget(plan);
      else return undefined;
      return null;
    },
    maintenance_enter: ({ host, plan }) => {
      executePlan(plan, [{ kind: 'set_draining', host: hostName(host), draining: true }]);
      return null;
    },
    maintenance_exit: ({ host }) => apply({ kind: 'set_draining', host: hostName(host), draining: false }),
    host_drain_set: ({ machine, draining }) => {
      apply({ kind: 'set_draining', host: hostName(machine), draining });
      return toPoolView(state()).machines.find(({ id }) => id === machine);
    },
  };
}
