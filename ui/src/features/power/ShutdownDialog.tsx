import { useState } from 'react';

import type { HostShutdown, PoolPowerStatus } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useRequest } from '../../session/useRequest';
import { HostChoice } from './HostChoice';
import { useHostNames } from './useHostNames';
import { useLocalHost } from './useLocalHost';

interface ShutdownDialogProps {
  /** The host that takes the request. */
  host: string;
  status: PoolPowerStatus;
  onClose: () => void;
}

/** Confirms which hosts to shut down, and then lists any that stay on. */
export function ShutdownDialog({ host, status, onClose }: ShutdownDialogProps) {
  const session = useSession();
  const i18n = useI18n();
  const { formatName, formatNames } = useHostNames();
  const localId = useLocalHost()?.host?.id;
  const [candidates] = useState(() => status.hosts.filter(({ is_up }) => is_up));
  const [chosen, setChosen] = useState(() => {
    const ids = candidates.map(({ host: id }) => id).filter((id) => id !== localId);
    return status.schedule.hosts.length === 0 ? ids : ids.filter((id) => status.schedule.hosts.includes(id));
  });
  const [staying, setStaying] = useState<readonly HostShutdown[]>([]);
  const [silent, setSilent] = useState<typeof candidates>([]);
  const { isBusy, error, run } = useRequest();

  const running = session.pool(({ pool }) => {
    const leaving = [...pool.hosts.values()].filter((member) => chosen.includes(member.host?.id ?? ''));
    return leaving.flatMap(({ id }) => pool.instances.get(id) ?? []).filter(({ state }) => state === 'running').length;
  });
  const unwakeable = candidates.filter(({ host: id, has_wake_on_lan }) => chosen.includes(id) && !has_wake_on_lan);

  const shutDown = async () => {
    const outcomes = await session.platform.call('shut_down_hosts', { host, request: { hosts: chosen } });
    const refused = outcomes.filter((outcome) => outcome.error !== null);

    const count = outcomes.length - refused.length;
    if (count > 0) session.toasts.getState().show({ kind: 'said', message: { key: 'pool_power.shutdown.asked', values: { count } } });

    const unanswered = candidates.filter(({ host: id }) => chosen.includes(id) && outcomes.every((outcome) => outcome.host !== id));

    if (refused.length === 0 && unanswered.length === 0) onClose();
    setSilent(unanswered);
    setStaying(refused);
    setChosen([...refused, ...unanswered].map(({ host: id }) => id));
  };

  const problems = [
    ...(error ? [formatError(error, i18n)] : []),
    ...(silent.length > 0 ? [i18n.t('pool_power.no_answer', { hosts: formatNames(silent) })] : []),
    ...staying.map((outcome) => i18n.t('pool_power.stays_on', { host: formatName(outcome), why: outcome.error ? formatError(outcome.error, i18n) : '' })),
  ];
  const disabledReason = chosen.length === 0 ? i18n.t('pool_power.no_hosts') : undefined;

  return (
    <FormDialog
      title={i18n.t('pool_power.shutdown.title')}
      subtitle={i18n.t('power.off.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t(staying.length + silent.length > 0 ? 'dialog.close' : 'dialog.cancel')}
      submit={{ label: i18n.t('pool_power.shutdown.yes', { count: chosen.length }), icon: 'power', isDanger: true, disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={problems.length > 0 && <Notice tone="no">{i18n.join(...problems)}</Notice>}
      onClose={onClose}
      onSubmit={() => {
        if (disabledReason === undefined) run(shutDown);
      }}
    >
      <HostChoice hosts={candidates} value={chosen} onChange={setChosen} />
      {running > 0 && <p>{i18n.t('pool_power.shutdown.running', { count: running })}</p>}
      {unwakeable.length > 0 && <Notice tone="warn">{i18n.t('pool_power.no_wake_on_lan', { hosts: formatNames(unwakeable) })}</Notice>}
    </FormDialog>
  );
}
