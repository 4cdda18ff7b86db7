// Scripted tasks, and a host's responses to actions on them.

import type { PlacedTask, PoolSnapshot, Task, TaskAction, TaskStep, TaskStepKind } from '../../api/generated/contract';
import { fixtureId } from './scenes';

/** Builds a running task, unless `fields` say otherwise. */
export function buildTask(number: number, fields: Partial<Task> & Pick<Task, 'kind' | 'target'>, minutesAgo = 1): Task {
  const startedMs = Date.now() - minutesAgo * 60_000;
  const isRunning = (fields.state ?? 'running') === 'running';
  return {
    id: fixtureId(700_000 + number),
    started_by: null,
    state: 'running',
    percent: null,
    steps: [],
    error: null,
    started_at: new Date(startedMs).toISOString(),
    updated_at: new Date(startedMs).toISOString(),
    finished_at: isRunning ? null : new Date(startedMs + 23_000 * number).toISOString(),
    dismissed: false,
    can_cancel: isRunning,
    can_retry: fields.state === 'failed',
    ...fields,
  };
}

function steps(kinds: readonly TaskStepKind[], last: TaskStep['state']): TaskStep[] {
  return kinds.map((kind, index) => ({ kind, subject: null, state: index === kinds.length - 1 ? last : 'succeeded' }));
}

/** Builds the task of an import that is copying its disks. */
export function buildImportTask(number: number, instance: string, name: string): Task {
  return buildTask(
    1000 + number,
    { kind: 'vm_import', target: { name, instance, destination: null }, percent: 37, steps: steps(['copy_disks'], 'running') },
    0,
  );
}

/** Returns a day's tasks for the `office` scene. Other scenes have none. */
export function sceneTasks({ machines, instances }: PoolSnapshot): readonly PlacedTask[] {
  const third = machines.find(({ name }) => name === 'kvm-03');
  if (!third) return [];
  const onInstance = (number: number, name: string, minutesAgo: number, fields: Partial<Task> & Pick<Task, 'kind'>): PlacedTask[] => {
    const placed = instances.find(({ instance }) => instance.spec.name === name);
    const destination = fields.kind === 'backup' ? null : (third.host?.id ?? null);
    return placed
      ? [{ machine: placed.machine, task: buildTask(number, { target: { name, instance: placed.instance.id, destination }, ...fields }, minutesAgo) }]
      : [];
  };
  const onImage = (number: number, name: string, minutesAgo: number, fields: Partial<Task> & Pick<Task, 'kind'>): PlacedTask => ({
    machine: third.id,
    task: buildTask(number, { target: { name, instance: null, destination: null }, started_by: 'lin', ...fields }, minutesAgo),
  });
  const error = { code: 'backup_failed', message: 'the backup target stopped responding', details: {} } as const;
  return [
    ...onInstance(1, 'mail', 2, { kind: 'migration', started_by: 'ada', percent: 62, steps: steps(['copy_disks', 'copy_memory'], 'running') }),
    onImage(2, 'ubuntu-24-04', 4, { kind: 'image_download', percent: 31, steps: steps(['locate', 'receive'], 'running') }),
    ...onInstance(3, 'nvr', 690, { kind: 'backup', state: 'failed', error, steps: steps(['snapshot', 'copy_disks'], 'failed') }),
    ...onInstance(4, 'files', 95, { kind: 'replication', state: 'succeeded', started_by: 'ada', steps: steps(['copy_disks'], 'succeeded') }),
    onImage(5, 'windows-server', 300, { kind: 'image_upload', state: 'interrupted', dismissed: true, steps: steps(['receive'], 'interrupted') }),
    ...['db-01', 'erp', 'git'].flatMap((name, index) =>
      onInstance(6 + index, name, 700 + index * 4, { kind: 'backup', state: 'succeeded', steps: steps(['snapshot', 'copy_disks'], 'succeeded') }),
    ),
  ];
}

/** Returns a task after an action. */
export function applyTaskAction(task: Task, action: TaskAction): Task {
  const now = new Date().toISOString();
  const changes: Record<TaskAction, Partial<Task>> = {
    cancel: { state: 'cancelled', percent: null, finished_at: now, can_cancel: false, can_retry: true },
    retry: { state: 'running', error: null, steps: [], finished_at: null, can_cancel: true, can_retry: false },
    dismiss: { dismissed: true, can_retry: false },
  };
  return { ...task, ...changes[action], updated_at: now };
}
