import { useMemo } from 'react';

import type { InstanceTask, PlacedTask } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { describeTask, isRunning, listTasks, sortTasks, type TaskScope } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';

/** A task with the text that its row shows. */
export interface TaskRow extends PlacedTask {
  readonly title: string;
  readonly hostName: string;
  /** Whether the host is connected. If not, the task is as last reported. */
  readonly isLive: boolean;
}

/** Whether the task is known to be running now. */
export function isInProgress({ task, isLive }: TaskRow): boolean {
  return isLive && isRunning(task);
}

/**
 * Returns the tasks in `scope`: failures that need attention, then running tasks, then the rest. `recorded` adds those
 * from an instance's history, whose hosts may be down or gone.
 */
export function useTaskRows({ instanceId, hostId }: TaskScope = {}, recorded?: readonly InstanceTask[]): readonly TaskRow[] {
  const i18n = useI18n();
  const tasks = useSession().tasks.store((state) => state.tasks);
  const { hosts } = useSampledPool();
  // The pool changes with every usage sample, but the rows depend only on these members.
  const hostsKey = [...hosts.values()].map(({ id, name, link, host }) => `${id} ${name} ${link.state} ${host?.id ?? ''}`).join();
  /* oxlint-disable react-hooks/exhaustive-deps */
  return useMemo(() => {
    const namer = createHostNamer(i18n);
    const byAgentId = new Map([...hosts.values()].map((host) => [host.host?.id, host]));
    const scope = { ...(instanceId !== undefined && { instanceId }), ...(hostId !== undefined && { hostId }) };
    const rows = new Map(listTasks(tasks, hosts, scope).map((placed) => [placed.task.id, placed]));
    for (const { host, task } of recorded ?? []) {
      const machine = byAgentId.get(host.id)?.id ?? '';
      // The instance's present host also lists the tasks of removed hosts, as if they were its own.
      if (rows.get(task.id)?.machine !== machine) rows.set(task.id, { machine, task });
    }
    return sortTasks([...rows.values()]).map((placed) => {
      const host = hosts.get(placed.machine);
      const { destination: agentId } = placed.task.target;
      const destination = agentId === null ? undefined : byAgentId.get(agentId);
      return {
        ...placed,
        title: i18n.format(describeTask(placed.task, destination ? namer.within(destination) : i18n.t('task.other_host'), i18n)),
        hostName: host ? namer.title(host) : (recorded?.find(({ task }) => task.id === placed.task.id)?.host.name ?? ''),
        isLive: host?.link.state === 'connected',
      };
    });
  }, [tasks, recorded, hostsKey, instanceId, hostId, i18n]);
  /* oxlint-enable react-hooks/exhaustive-deps */
}
