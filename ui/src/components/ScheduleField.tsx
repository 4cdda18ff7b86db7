import { useId, useState } from 'react';

import type { Schedule } from '../api/generated/contract';
import { activeDays, HOURS_PER_DAY, isValidSchedule, localTimeZone, WEEKDAYS, withDay, withInterval } from '../domain/schedule';
import { formatInterval, formatWeekday } from '../i18n/schedule';
import { useI18n } from '../i18n/useI18n';
import { Checkbox, Field, Select } from '../primitives/Field';
import styles from './ScheduleField.module.css';

const INTERVALS_HOURS = [1, 2, 4, 6, 12, 24, 48, 72];

interface ScheduleFieldProps {
  value: Schedule;
  /** Offers no interval, for what happens at a time of day. */
  isDaily?: boolean;
  onChange: (schedule: Schedule) => void;
}

/** The form rows that edit a schedule. `isValidSchedule` tells whether the result can be submitted. */
export function ScheduleField({ value, isDaily = false, onChange }: ScheduleFieldProps) {
  const i18n = useI18n();
  const hintId = useId();
  // The API accepts more values than these lists offer, so they also include the current one.
  const intervals = [...new Set([...INTERVALS_HOURS, value.every_hours])].sort((a, b) => a - b);
  const [knownZones] = useState(() => [...Intl.supportedValuesOf('timeZone'), 'UTC', localTimeZone()]);
  const zones = [...new Set([...knownZones, value.time_zone])].sort();
  return (
    <>
      <div className={styles.row}>
        {!(isDaily && value.every_hours === HOURS_PER_DAY) && (
          <Select
            label={i18n.t('schedule.repeat')}
            value={String(value.every_hours)}
            options={intervals.map((hours) => ({ value: String(hours), label: formatInterval(hours, i18n) }))}
            onValue={(hours) => onChange(withInterval(value, Number(hours)))}
          />
        )}
        <Field
          label={i18n.t(isDaily ? 'schedule.time' : 'schedule.start')}
          value={value.start}
          placeholder="02:00"
          maxLength={5}
          problem={isValidSchedule(value) ? undefined : i18n.t('schedule.start.invalid')}
          onValue={(start) => onChange({ ...value, start })}
        />
      </div>
      {value.every_hours <= HOURS_PER_DAY && (
        <fieldset className={styles.days} aria-describedby={hintId}>
          <legend>{i18n.t('schedule.days')}</legend>
          {WEEKDAYS.map((day) => (
            <Checkbox
              key={day}
              label={formatWeekday(day, i18n.locale)}
              checked={activeDays(value).includes(day)}
              onCheck={(isActive) => onChange(withDay(value, day, isActive))}
            />
          ))}
          <small id={hintId}>{i18n.t('schedule.days.hint')}</small>
        </fieldset>
      )}
      <Select
        label={i18n.t('schedule.time_zone')}
        value={value.time_zone}
        options={zones.map((zone) => ({ value: zone, label: zone }))}
        onValue={(zone) => onChange({ ...value, time_zone: zone })}
      />
    </>
  );
}
