import { useState } from 'react';

import type { TaskAction } from '../../api/generated/contract';
import { isRunning, needsAttention } from '../../domain/tasks';
import type { MessageKey } from '../../i18n/en';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
import styles from './Tasks.module.css';
import type { TaskRow } from './useTaskRows';

function blockerOf({ task, isLive }: TaskRow, action: TaskAction): MessageKey | undefined {
  if (!isLive) return 'blocked.link';
  if (action === 'retry' && !task.can_retry && task.kind !== 'vm_import') return 'task.retry.blocked';
  if (action !== 'cancel' || task.can_cancel) return undefined;
  return task.kind === 'replication' || task.kind === 'disk_copy' ? `task.cancel.blocked.${task.kind}` : 'task.cancel.blocked';
}

/** The actions that apply to a task in its current state. */
export function TaskActions({ row }: { row: TaskRow }) {
  const session = useSession();
  const i18n = useI18n();
  const [isBusy, setIsBusy] = useState(false);
  const { task, title } = row;
  const actions: readonly TaskAction[] = isRunning(task) ? ['cancel'] : needsAttention(task) ? ['retry', 'dismiss'] : task.can_retry ? ['retry'] : [];
  const run = (action: TaskAction) => {
    if (isBusy) return;
    setIsBusy(true);
    const request = action === 'retry' && task.kind === 'vm_import' ? session.imports.retry(row) : session.tasks.control(row, action);
    void request.finally(() => setIsBusy(false));
  };
  return (
    <span className={styles.actions}>
      {actions.map((action) => {
        const blocker = blockerOf(row, action);
        return (
          <Button
            key={action}
            small
            aria-label={i18n.t(`task.${action}.named`, { title })}
            disabledReason={blocker && i18n.t(blocker)}
            onClick={() => run(action)}
          >
            {i18n.t(`task.${action}`)}
          </Button>
        );
      })}
    </span>
  );
}
