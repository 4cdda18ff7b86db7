import { createHostNamer } from '../../../domain/displayNames';
import { isRunning } from '../../../domain/tasks';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { Notice } from '../../../primitives/Panel';
import { useSession } from '../../../session';
import type { InstanceProps } from '../useInstance';
import styles from './Hardware.module.css';

/** The progress of the instance's disk move, while it has one. */
export function DiskMoveNotice({ host, instance: { id, disk_move: move } }: InstanceProps) {
  const session = useSession();
  const i18n = useI18n();
  const placed = session.tasks.store(
    ({ tasks }) => move && [...tasks.values()].find(({ task }) => task.kind === 'disk_move' && task.target.instance === id && isRunning(task)),
  );
  if (!move) return null;
  const storage = move.storage ?? i18n.t('hardware.local_disk', { host: createHostNamer(i18n).within(host) });
  const title = i18n.t('disk_move.notice', { number: move.disk + 1, storage });
  const blocker = host.link.state !== 'connected' ? 'blocked.link' : placed?.task.can_cancel ? undefined : 'task.cancel.blocked';
  return (
    <Notice tone="warn">
      <div className={styles.banner}>
        <p role="status">
          <b>{title}</b>
        </p>
        <progress className={styles.progress} value={placed?.task.percent ?? undefined} max={100} aria-label={title} />
        <Button small disabledReason={blocker && i18n.t(blocker)} onClick={() => placed && void session.tasks.control(placed, 'cancel')}>
          {i18n.t('disk_move.cancel')}
        </Button>
      </div>
    </Notice>
  );
}
