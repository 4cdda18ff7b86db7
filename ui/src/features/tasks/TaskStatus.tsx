import type { TaskState } from '../../api/generated/contract';
import { formatPercent } from '../../domain/format';
import { hasFailed, isRunning } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { Status, type Tone } from '../../primitives/Page';
import styles from './Tasks.module.css';
import type { TaskRow } from './useTaskRows';

export const STATE_TONES: Readonly<Record<TaskState, Tone>> = {
  pending: 'plain',
  running: 'accent',
  succeeded: 'ok',
  failed: 'no',
  cancelled: 'plain',
  interrupted: 'no',
  unknown: 'plain',
};

/** A task's state, or its progress if that is known. */
export function TaskStatus({ row: { task, title, isLive } }: { row: TaskRow }) {
  const i18n = useI18n();
  if (isRunning(task) && !isLive) return <Status tone="plain">{i18n.t('task.state.unknown')}</Status>;
  if (isRunning(task) && task.error) return <Status tone="warn">{i18n.t('task.state.waiting')}</Status>;
  if (task.percent === null)
    return <Status tone={hasFailed(task) && task.dismissed ? 'plain' : STATE_TONES[task.state]}>{i18n.t(`task.state.${task.state}`)}</Status>;
  return (
    <span className={styles.progress}>
      <progress value={task.percent} max={100} aria-label={title} />
      <small>{formatPercent(task.percent / 100, i18n.locale)}</small>
    </span>
  );
}
