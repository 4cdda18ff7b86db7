import { useState } from 'react';

import type { AppSettings } from '../../../api/generated/contract';
import { EditDialog } from '../../../components/EditDialog';
import { ScheduleField } from '../../../components/ScheduleField';
import { formatElapsed } from '../../../domain/format';
import { defaultSchedule, isValidSchedule } from '../../../domain/schedule';
import { useI18n } from '../../../i18n/useI18n';
import { Checkbox, Select } from '../../../primitives/Field';
import { useSession } from '../../../session';
import { useDialogSubmit } from '../../../session/useDialogSubmit';
import { useInstance } from '../useInstance';

const HEALTH_TIMEOUTS_S = [60, 300, 600, 1_800, 3_600];

/** Dialog for an app's update schedule and health timeout. */
export function AppSettingsDialog({ id }: { id: string }) {
  const found = useInstance(id);
  return found?.instance.app ? <SettingsForm host={found.host.id} id={id} stored={found.instance.app.settings} /> : null;
}

function SettingsForm({ host, id, stored }: { host: string; id: string; stored: AppSettings }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const [schedule, setSchedule] = useState(stored.schedule);
  const [seconds, setSeconds] = useState(stored.health_timeout_s);
  const disabledReason = schedule && !isValidSchedule(schedule) ? i18n.t('schedule.start.invalid') : undefined;
  return (
    <EditDialog
      stored={stored}
      title={i18n.t('apps.settings')}
      subtitle={i18n.t('apps.rollback.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('apps.settings.save'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy && disabledReason === undefined)
          void submit(platform.call('configure_app', { host, id, request: { schedule, health_timeout_s: seconds } }));
      }}
    >
      <Checkbox label={i18n.t('apps.schedule.enable')} checked={schedule !== null} onCheck={(isOn) => setSchedule(isOn ? defaultSchedule() : null)} />
      {schedule && <ScheduleField value={schedule} onChange={setSchedule} />}
      <Select
        label={i18n.t('apps.health_timeout')}
        value={String(seconds)}
        options={[...new Set([...HEALTH_TIMEOUTS_S, stored.health_timeout_s])].map((value) => ({
          value: String(value),
          label: formatElapsed(value * 1000, i18n.locale),
        }))}
        onValue={(value) => setSeconds(Number(value))}
      />
    </EditDialog>
  );
}
