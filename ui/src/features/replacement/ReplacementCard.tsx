import type { TaskAction, TaskState } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { findReplacementTask } from '../../domain/hostReplacement';
import { describeTask, isRunning } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import type { IconName } from '../../primitives/Icon';
import { Card, Item, Items, Meter, type Tone } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';

const CLOCK_INTERVAL_MS = 60_000;

const STATE_LOOKS: Readonly<Partial<Record<TaskState, readonly [IconName, Tone]>>> = {
  running: ['running', 'accent'],
  succeeded: ['check', 'ok'],
  failed: ['error', 'no'],
};

/** The progress of the current or most recent host replacement or quorum recovery, and what is left to do. */
export function ReplacementCard() {
  const session = useSession();
  const i18n = useI18n();
  const tasks = session.tasks.store((state) => state.tasks);
  const placed = findReplacementTask(tasks, useNow(CLOCK_INTERVAL_MS));
  if (!placed) return null;
  const { task } = placed;
  const button = (action: TaskAction, label: string) => (
    <Button small onClick={() => void session.tasks.control(placed, action)}>
      {label}
    </Button>
  );
  const isDone = task.state === 'succeeded';
  const isRecovery = task.kind === 'quorum_recovery';
  const actions = (
    <>
      {task.can_cancel && button('cancel', i18n.t('task.cancel'))}
      {task.can_retry && button('retry', i18n.t('task.retry'))}
      {isDone && isRecovery && (
        <Button small kind="primary" onClick={() => session.view.getState().openDialog({ kind: 'replace_host' })}>
          {i18n.t('replace.open')}
        </Button>
      )}
      {!isRunning(task) && button('dismiss', i18n.t('task.dismiss'))}
    </>
  );
  const done = task.steps.filter(({ state }) => state === 'succeeded').length;
  const step = task.steps[done];
  const position = i18n.t('updates.position', { number: done + 1, total: task.steps.length });
  const cause = task.error && formatError(task.error, i18n);
  const [icon, tone] = STATE_LOOKS[task.state] ?? ['dash', 'plain'];
  const title = i18n.format(describeTask(task, '', i18n));
  return (
    <Card title={title} hint={i18n.t(`task.state.${task.state}`)} actions={actions}>
      <Items>
        {isDone && <Item icon={icon} tone={tone} title={i18n.t(isRecovery ? 'recover.done' : 'replace.done')} />}
        {!isDone && step && (
          <Item
            icon={icon}
            tone={tone}
            title={i18n.t(`task.step.${step.kind}`, { name: '' })}
            trailing={<Meter label={title} fraction={(done + (task.percent ?? 0) / 100) / task.steps.length} text={position} warnsWhenFull={false} />}
          >
            {cause && <div role="status">{isRunning(task) ? i18n.t('updates.waiting', { cause }) : cause}</div>}
          </Item>
        )}
      </Items>
    </Card>
  );
}
