// Scripted rolling updates and UPS monitoring.

import type {
  ApiError,
  PlacedTask,
  PoolSnapshot,
  RollingUpdate,
  RollingUpdateOptions,
  SetUps,
  UpdatePreview,
  UpdateStep,
  UpsStatus,
} from '../../api/generated/contract';
import type { CommandArgs } from '../platform';
import { buildTask } from './tasks';

function stepsOf({ packages, reboot }: RollingUpdateOptions): UpdateStep[] {
  const work: UpdateStep[] = [...(packages ? (['packages'] as const) : []), ...(reboot ? (['reboot'] as const) : [])];
  return work.length > 0 ? ['check', 'drain', ...work, 'rejoin', 'refill', 'verify'] : [];
}

export class ScriptedHostUpdates {
  private update: RollingUpdate | undefined;
  private readonly upses = new Map<string, SetUps>();

  /** Running instances are live-migrated, unless there is no other host. */
  preview({ machines, instances }: PoolSnapshot, { request: options }: CommandArgs<'preview_rolling_update'>): UpdatePreview {
    const steps = stepsOf(options);
    const hosts = machines.flatMap(({ id, name, host }) => {
      if (!host || !options.hosts.includes(host.id)) return [];
      const running =
        steps.length > 0
          ? instances.filter(({ machine, instance }) => machine === id && instance.state === 'running').map(({ instance }) => instance.spec.name)
          : [];
      const [live_migrated, stranded] = machines.length > 1 ? [running, []] : [[], running];
      return {
        host: host.id,
        name,
        steps,
        agent_version: host.agent_version,
        new_agent_version: null,
        agent_obstacle: null,
        live_migrated,
        interrupted: [],
        stranded,
      };
    });
    const obstacle = (details: ApiError['details']): ApiError => ({ code: 'update_failed', message: 'the update cannot start', details });
    const blocked = options.reboot && !options.allow_downtime ? hosts.filter(({ stranded }) => stranded.length > 0) : [];
    const obstacles = blocked.map(({ name, stranded }) => obstacle({ why: 'stranded', host: name, instances: stranded.join(', ') }));
    return { hosts, obstacles: steps.length > 0 ? obstacles : [obstacle({ why: 'nothing_to_do' })] };
  }

  /** Starts an update that has finished all hosts but the last two, and is draining the next. */
  start(pool: PoolSnapshot, args: CommandArgs<'start_rolling_update'>): { update: RollingUpdate; placed: PlacedTask } {
    const planned = this.preview(pool, args).hosts;
    const current = Math.max(0, planned.length - 2);
    const task = buildTask(
      2000,
      { kind: 'rolling_update', target: { name: planned.map(({ name }) => name).join(', '), instance: null, destination: null } },
      0,
    );
    const hosts = planned.map(({ host, name, steps }, index) => {
      const state = index < current ? 'succeeded' : index === current ? 'running' : 'pending';
      return { host, name, steps, state, step: index === current ? 'drain' : null } as const;
    });
    this.update = {
      id: args.id,
      task: task.id,
      options: args.request,
      state: 'running',
      is_cancelling: false,
      started_at: task.started_at,
      hosts,
      error: null,
    };
    return { update: this.update, placed: { machine: args.host, task } };
  }

  /** Returns the update in the state of its task. */
  list(tasks: readonly PlacedTask[]): RollingUpdate[] {
    const { update } = this;
    const task = tasks.find((placed) => placed.task.id === update?.task)?.task;
    if (!update || !task) return [];
    const hosts = update.hosts.map((host) =>
      host.state === 'running' ? { ...host, state: task.state, step: task.state === 'cancelled' ? null : host.step } : host,
    );
    return [{ ...update, state: task.state, error: task.error, hosts }];
  }

  ups(machine: string): UpsStatus {
    const settings = this.upses.get(machine)?.settings ?? null;
    return { settings, state: settings && 'online', charge_percent: settings && 100, runtime_s: settings && 1860, error: null };
  }

  setUps({ host, request }: CommandArgs<'set_ups'>): UpsStatus {
    this.upses.set(host, request);
    return this.ups(host);
  }

  disableUps(host: string): null {
    this.upses.delete(host);
    return null;
  }
}
