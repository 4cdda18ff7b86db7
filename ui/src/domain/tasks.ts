// Merges, orders and describes the tasks of all hosts.

import type { PlacedTask, Task, TaskList, TaskStep } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import type { Message } from './message';
import type { Pool } from './pool';

export type TasksById = ReadonlyMap<string, PlacedTask>;

/** Restricts a list to the tasks of one instance or one host. */
export interface TaskScope {
  readonly instanceId?: string;
  readonly hostId?: string;
}

/** Limit on settled tasks held in memory, as in the backend's list. */
const HISTORY_MAX = 5000;

/** A task lists only this many steps of a larger batch. */
const LISTED_STEPS_MAX = 50;
const TITLE_NAMES_MAX = 3;

const PLAN_PURPOSES = ['drain', 'balance', 'consolidate', 'undo', 'refill'] as const;

/** A batch is named after the action of its first step. */
const BATCH_ACTIONS = [
  'create',
  'start',
  'stop',
  'force_stop',
  'restart',
  'delete',
  'reinstall',
  'restore',
  'clone',
  'rehearse',
  'replicate',
  'reset_lab',
  'remove_user',
  'enter_maintenance',
  'exit_maintenance',
  'save_image',
  'purge',
  'delete_image',
  'deploy_app',
  'undo_drain',
] as const;

export function isRunning({ state }: Task): boolean {
  return state === 'running';
}

export function hasFailed({ state }: Task): boolean {
  return state === 'failed' || state === 'interrupted';
}

/** Whether the task has failed and has been neither retried nor dismissed. */
export function needsAttention(task: Task): boolean {
  return hasFailed(task) && !task.dismissed;
}

/** Adds or replaces tasks. A version that is older than the known one is ignored, because lists and events race. */
export function withTasks(known: TasksById, updates: readonly PlacedTask[]): TasksById {
  const merged = new Map(known);
  for (const placed of updates) {
    const current = merged.get(placed.task.id);
    if (!current || Date.parse(current.task.updated_at) <= Date.parse(placed.task.updated_at)) merged.set(placed.task.id, placed);
  }
  if (merged.size <= HISTORY_MAX) return merged;
  const settled = sortTasks([...merged.values()].filter(({ task }) => !isRunning(task) && !needsAttention(task)));
  for (const { task } of settled.slice(HISTORY_MAX)) merged.delete(task.id);
  return merged;
}

/** Replaces the tasks of the hosts that answered. The others keep their last known tasks. */
export function withTaskList(known: TasksById, list: TaskList): TasksById {
  const answered = new Set(list.machines.filter(({ error }) => error === null).map(({ machine }) => machine));
  return withTasks(new Map([...known].filter(([, { machine }]) => !answered.has(machine))), list.tasks);
}

/** Sorts failures that need attention first, then running tasks, then the rest; each group newest first. */
export function sortTasks(tasks: readonly PlacedTask[]): readonly PlacedTask[] {
  const keyed = tasks.map((placed) => ({
    placed,
    rank: needsAttention(placed.task) ? 0 : isRunning(placed.task) ? 1 : 2,
    startedMs: Date.parse(placed.task.started_at),
  }));
  return keyed.sort((a, b) => a.rank - b.rank || b.startedMs - a.startedMs).map(({ placed }) => placed);
}

/** Lists the tasks in `scope` in display order. A host's tasks include the migrations and replicas that it receives. */
export function listTasks(tasks: TasksById, hosts: Pool['hosts'], { instanceId, hostId }: TaskScope): readonly PlacedTask[] {
  const agentId = hostId === undefined ? undefined : hosts.get(hostId)?.host?.id;
  const isInScope = ({ machine, task: { target } }: PlacedTask) =>
    hosts.has(machine) &&
    (instanceId === undefined || target.instance === instanceId) &&
    (hostId === undefined || machine === hostId || target.destination === agentId);
  return sortTasks([...tasks.values()].filter(isInScope));
}

/** Returns a task's title. `destination` is the name of the host that receives its data. */
export function describeTask({ kind, target: { name }, steps }: Task, destination: string, i18n: Pick<I18n, 't'>): Message {
  if (kind === 'batch') return describeBatch(name, steps, i18n);
  if (kind !== 'plan') return { key: `task.kind.${kind}`, values: { name, destination } };
  return { key: `task.plan.${PLAN_PURPOSES.find((purpose) => purpose === name) ?? 'other'}` };
}

function describeBatch(name: string, steps: readonly TaskStep[], i18n: Pick<I18n, 't'>): Message {
  const action = BATCH_ACTIONS.find((candidate) => candidate === name);
  if (!action) return { key: 'task.batch.other' };

  const subjects = steps.flatMap(({ subject }) => (subject ? [subject] : [])).slice(0, TITLE_NAMES_MAX);
  const [first] = subjects;
  if (first === undefined) return { key: `task.batch.${action}` };
  if (steps.length === 1) return { key: `task.batch.${action}.named`, values: { name: first } };

  const names = [...subjects, ...(subjects.length < steps.length ? ['…'] : [])].join(', ');
  const total = `${steps.length}${steps.length < LISTED_STEPS_MAX ? '' : '+'}`;
  return { key: 'task.batch.several', values: { action: i18n.t(`task.batch.${action}`), total, names } };
}

export function describeTaskStep(task: Task, { kind, subject }: TaskStep): Message {
  // Elsewhere this step also copies the last changes, which an edit does not.
  if (task.kind === 'instance_edit' && kind === 'shut_down') return { key: 'task.step.shut_down.edit' };
  return { key: `task.step.${kind}`, values: { name: subject ?? '' } };
}
