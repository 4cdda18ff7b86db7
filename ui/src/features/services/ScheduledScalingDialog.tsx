import { useState } from 'react';

import { EditDialog } from '../../components/EditDialog';
import { type ReportedService, SERVICE_MEMBER_LIMITS, listServices, parseBoundedInteger } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field } from '../../primitives/Field';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

const WORKDAYS = [1, 2, 3, 4, 5];
const TIME_PATTERN = /^([01]\d|2[0-3]):[0-5]\d$/;

/** Dialog that sets a daily period in which a service runs more members. */
export function ScheduledScalingDialog({ id }: { id: string }) {
  const session = useSession();
  const pool = session.pool((state) => state.pool);
  const reported = listServices(pool).find(({ service }) => service.id === id);
  return reported ? <ScheduleForm reported={reported} /> : null;
}

function ScheduleForm({ reported: { service, host } }: { reported: ReportedService }) {
  const session = useSession();
  const i18n = useI18n();
  const schedule = service.hours?.[0];
  const { members_min: configuredMin, members_max: max } = service.scale;
  const min = Math.max(configuredMin, SERVICE_MEMBER_LIMITS.min);
  // A fixed-size service has no maximum of its own, so the global limit applies.
  const upperBound = min === max ? SERVICE_MEMBER_LIMITS.max : max;
  const [isEnabled, setEnabled] = useState(true);
  const [from, setFrom] = useState(schedule?.from ?? '08:00');
  const [until, setUntil] = useState(schedule?.until ?? '18:00');
  const [members, setMembers] = useState(String(schedule?.members_min ?? Math.min(min * 2, upperBound)));
  const [isWorkdaysOnly, setWorkdaysOnly] = useState(schedule ? schedule.days.length > 0 : true);
  const { isBusy, close, submit } = useDialogSubmit();
  const count = parseBoundedInteger(members, min, upperBound);
  const timeError = (text: string) => (TIME_PATTERN.test(text) ? undefined : i18n.t('services.schedule.bad'));
  const countError = count === undefined ? i18n.t('services.number', { min, max: upperBound }) : undefined;
  const disabledReason = isEnabled ? (timeError(from) ?? timeError(until) ?? countError) : undefined;
  const handleSubmit = async () => {
    // The CLI can set other days and further periods, which this form does not show.
    const someDays = schedule && schedule.days.length > 0 ? schedule.days : WORKDAYS;
    const edited = { ...schedule, days: isWorkdaysOnly ? someDays : [], from, until, members_min: count ?? min };
    const hours = isEnabled ? [edited, ...(service.hours?.slice(1) ?? [])] : [];
    await submit(session.platform.call('service_schedule_set', { machine: host.id, service: service.id, hours }));
  };
  return (
    <EditDialog
      stored={service.hours}
      title={i18n.t('services.schedule.ask', { name: service.name })}
      subtitle={i18n.t('services.schedule.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('services.schedule.yes'), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void handleSubmit();
      }}
    >
      <Checkbox label={i18n.t('services.schedule.on')} checked={isEnabled} onCheck={setEnabled} />
      {isEnabled && (
        <>
          <Field label={i18n.t('services.schedule.from')} value={from} onValue={setFrom} problem={timeError(from)} />
          <Field label={i18n.t('services.schedule.until')} value={until} onValue={setUntil} problem={timeError(until)} />
          <Field label={i18n.t('services.schedule.members')} value={members} onValue={setMembers} inputMode="numeric" problem={countError} />
          <Checkbox label={i18n.t('services.schedule.only')} checked={isWorkdaysOnly} onCheck={setWorkdaysOnly} />
        </>
      )}
    </EditDialog>
  );
}
