import { useState } from 'react';

import type { PoolPowerStatus, PowerSchedule, Schedule } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { ScheduleField } from '../../components/ScheduleField';
import { formatError } from '../../domain/errors';
import { defaultSchedule, isValidSchedule } from '../../domain/schedule';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox } from '../../primitives/Field';
import { Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useRequest } from '../../session/useRequest';
import { HostChoice } from './HostChoice';
import { useLocalHost } from './useLocalHost';

const ACTIONS = ['wake', 'shutdown'] as const;

/** A school week. The shutdown is daily, because someone may start a PC on any day. */
function suggestTimes(action: (typeof ACTIONS)[number]): Schedule {
  return action === 'wake' ? { ...defaultSchedule(), start: '07:30', days: [1, 2, 3, 4, 5] } : { ...defaultSchedule(), start: '18:00' };
}

interface PowerScheduleDialogProps {
  /** The host that takes the change. */
  host: string;
  status: PoolPowerStatus;
  onSaved: () => void;
  onClose: () => void;
}

/** Form that says when which hosts are woken and shut down. */
export function PowerScheduleDialog({ host, status, onSaved, onClose }: PowerScheduleDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const localId = useLocalHost()?.host?.id;
  const isNew = !status.schedule.wake && !status.schedule.shutdown;
  const [schedule, setSchedule] = useState<PowerSchedule>(() =>
    isNew
      ? { hosts: status.hosts.map(({ host: id }) => id).filter((id) => id !== localId), wake: suggestTimes('wake'), shutdown: suggestTimes('shutdown') }
      : status.schedule,
  );
  const { isBusy, error, run } = useRequest();

  const save = async () => {
    await platform.call('set_power_schedule', { host, request: schedule });
    onSaved();
    onClose();
  };

  const times = ACTIONS.flatMap((action) => schedule[action] ?? []);
  const isRemoval = times.length === 0;
  const blocker = !times.every(isValidSchedule) ? 'schedule.start.invalid' : !isRemoval && schedule.hosts.length === 0 ? 'pool_power.no_hosts' : undefined;

  return (
    <EditDialog
      stored={status.schedule}
      readStored={async () => (await platform.call('get_pool_power', { host })).schedule}
      title={i18n.t('pool_power.schedule')}
      subtitle={i18n.t('pool_power.schedule.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(isRemoval && !isNew ? 'pool_power.schedule.remove' : 'pool_power.schedule.save'), disabledReason: blocker && i18n.t(blocker) }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => run(save)}
    >
      <HostChoice hosts={status.hosts} value={schedule.hosts} onChange={(hosts) => setSchedule({ ...schedule, hosts })} />
      {ACTIONS.map((action) => (
        <TimesFields key={action} action={action} value={schedule[action]} onChange={(changed) => setSchedule({ ...schedule, [action]: changed })} />
      ))}
    </EditDialog>
  );
}

interface TimesFieldsProps {
  action: (typeof ACTIONS)[number];
  value: Schedule | null;
  onChange: (times: Schedule | null) => void;
}

function TimesFields({ action, value, onChange }: TimesFieldsProps) {
  const i18n = useI18n();
  const label = i18n.t(`pool_power.schedule.${action}`);

  return (
    <div role="group" aria-label={label}>
      <Stack>
        <Checkbox
          label={label}
          hint={i18n.t(`pool_power.schedule.${action}.hint`)}
          checked={value !== null}
          onCheck={(isEnabled) => onChange(isEnabled ? suggestTimes(action) : null)}
        />
        {value && <ScheduleField isDaily value={value} onChange={onChange} />}
      </Stack>
    </div>
  );
}
