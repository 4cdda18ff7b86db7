import { Link } from '../../components/Link';
import { Login } from '../../components/Login';
import { describeError } from '../../domain/errors';
import { formatDateTime } from '../../domain/format';
import { describeTaskStep, isRunning } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { Card, Status } from '../../primitives/Page';
import { Disclosure, Fact, Facts, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { TaskActions } from './TaskActions';
import styles from './Tasks.module.css';
import { STATE_TONES, TaskStatus } from './TaskStatus';
import type { TaskRow } from './useTaskRows';

/** A task's error, steps and origin. */
export function TaskDetails({ row }: { row: TaskRow }) {
  const i18n = useI18n();
  const { task } = row;
  const { instance, name } = task.target;
  const instanceExists = useSession().pool(({ pool }) => instance !== null && pool.places.has(instance));
  const error = task.error && describeError(task.error, i18n);
  const formatAt = (timestamp: string) => formatDateTime(new Date(timestamp), i18n.locale);
  return (
    <Card title={row.title} padded>
      <div className={styles.details}>
        {isRunning(task) && !row.isLive && <Notice tone="warn">{i18n.t('task.stale', { host: row.hostName })}</Notice>}
        {task.state === 'interrupted' && <Notice tone="no">{i18n.t('task.interrupted')}</Notice>}
        {error && (
          <Notice tone={isRunning(task) ? 'warn' : 'no'}>
            {i18n.join(error.cause, error.remedy)}
            <Disclosure title={i18n.t('details.technical')}>{error.details}</Disclosure>
          </Notice>
        )}
        <TaskActions key={task.id} row={row} />
        <Facts>
          <Fact name={i18n.t('task.column.status')}>
            <TaskStatus row={row} />
          </Fact>
          {instance !== null && instanceExists && (
            <Fact name={i18n.t('task.instance')}>
              <Link to={{ page: 'instance', id: instance }}>{name}</Link>
            </Fact>
          )}
          <Fact name={i18n.t('task.column.host')}>
            {row.machine === '' ? row.hostName : <Link to={{ page: 'host', id: row.machine }}>{row.hostName}</Link>}
          </Fact>
          <Fact name={i18n.t('task.started_by')}>{task.started_by === null ? i18n.t('task.automatic') : <Login login={task.started_by} />}</Fact>
          <Fact name={i18n.t('task.column.started')}>{formatAt(task.started_at)}</Fact>
          {task.finished_at !== null && <Fact name={i18n.t('task.finished')}>{formatAt(task.finished_at)}</Fact>}
        </Facts>
        {task.steps.length > 0 && (
          <ol className={styles.steps} aria-label={i18n.t('task.steps')}>
            {task.steps.map((step, index) => (
              <li key={index}>
                <Status tone={STATE_TONES[step.state]}>{i18n.format(describeTaskStep(task, step))}</Status>
                <small>{i18n.t(`task.state.${step.state}`)}</small>
              </li>
            ))}
          </ol>
        )}
      </div>
    </Card>
  );
}
