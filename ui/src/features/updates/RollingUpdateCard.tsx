import type { HostUpdateProgress, PlacedTask, RollingUpdate, TaskAction, TaskState } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { findUpdateTask } from '../../domain/hostUpdates';
import { isRunning } from '../../domain/tasks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import type { IconName } from '../../primitives/Icon';
import { Card, Item, Items, Meter, type Tone } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';

const REFRESH_INTERVAL_MS = 1500;
const CLOCK_INTERVAL_MS = 60_000;

const STATE_LOOKS: Readonly<Partial<Record<TaskState, readonly [IconName, Tone]>>> = {
  pending: ['clock', 'plain'],
  running: ['running', 'accent'],
  succeeded: ['check', 'ok'],
  failed: ['error', 'no'],
};

/** The progress of the current or most recent rolling update, if there is one. */
export function RollingUpdateCard() {
  const tasks = useSession().tasks.store((state) => state.tasks);
  const placed = findUpdateTask(tasks, useNow(CLOCK_INTERVAL_MS));
  return placed ? <UpdateProgress key={placed.task.id} placed={placed} /> : null;
}

function UpdateProgress({ placed }: { placed: PlacedTask }) {
  const session = useSession();
  const i18n = useI18n();
  const { machine, task } = placed;
  const coordinator = session.pool((state) => state.pool.hosts.get(machine));
  const isConnected = coordinator?.link.state === 'connected';
  const { data: updates } = useQuery('list_rolling_updates', { host: machine }, isRunning(task) ? REFRESH_INTERVAL_MS : undefined);
  const update = updates?.at(-1);
  // A host reports only its latest update, and nothing while it reboots.
  if (!coordinator || (update && update.task !== task.id)) return null;
  const button = (action: TaskAction, label: string, disabledReason?: string) => (
    <Button small disabledReason={isConnected ? disabledReason : i18n.t('blocked.link')} onClick={() => void session.tasks.control(placed, action)}>
      {label}
    </Button>
  );
  const isCancelling = isRunning(task) && update?.is_cancelling === true;
  const actions = (
    <>
      {isRunning(task) && !isCancelling && button('cancel', i18n.t('updates.cancel'))}
      {isCancelling && button('cancel', i18n.t('updates.abandon'), update.error ? undefined : i18n.t('updates.abandon.blocked'))}
      {task.can_retry && button('retry', i18n.t('updates.retry'))}
      {!isRunning(task) && button('dismiss', i18n.t('task.dismiss'))}
    </>
  );
  return (
    <Card title={i18n.t('updates.card')} hint={i18n.t(isCancelling ? 'updates.cancelling' : `task.state.${task.state}`)} actions={actions}>
      <Items>
        {!isConnected && isRunning(task) && <Item icon="info" title={i18n.t('updates.coordinator_offline', { host: coordinator.name })} />}
        {update?.hosts.map((host) => (
          <HostProgress key={host.host} host={host} update={update} />
        ))}
      </Items>
    </Card>
  );
}

function HostProgress({ host: { name, state, steps, step }, update: { error } }: { host: HostUpdateProgress; update: RollingUpdate }) {
  const i18n = useI18n();
  const [icon, tone] = STATE_LOOKS[state] ?? ['dash', 'plain'];
  if (step === null) {
    return (
      <Item icon={icon} tone={tone} title={name}>
        {i18n.t(state === 'succeeded' ? 'updates.host.done' : `task.state.${state}`)}
      </Item>
    );
  }
  const index = steps.indexOf(step);
  const position = i18n.t('updates.position', { number: index + 1, total: steps.length });
  const stepName = i18n.t(`updates.step.${step}`);
  const cause = error && formatError(error, i18n);
  return (
    <Item icon={icon} tone={tone} title={name} trailing={<Meter label={name} fraction={index / steps.length} text={position} warnsWhenFull={false} />}>
      <div role="status">
        <div>{state === 'failed' ? i18n.t('updates.host.failed', { step: stepName }) : stepName}</div>
        {cause && <div>{state === 'failed' ? cause : i18n.t('updates.waiting', { cause })}</div>}
      </div>
    </Item>
  );
}
