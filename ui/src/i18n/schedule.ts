// Words a schedule in the current language.

import type { Schedule } from '../api/generated/contract';
import { activeDays, HOURS_PER_DAY, localTimeZone, WEEKDAYS } from '../domain/schedule';
import type { I18n } from './useI18n';

const HOURS_PER_WEEK = WEEKDAYS.length * HOURS_PER_DAY;
const MONDAY = 1;

type Wording = Pick<I18n, 't' | 'locale'>;

/** The short name of a day, numbered from 1 (Monday). */
export function formatWeekday(day: number, locale: string): string {
  // January 2024 begins on a Monday.
  return new Intl.DateTimeFormat(locale, { weekday: 'short' }).format(new Date(2024, 0, day));
}

/** An interval, such as "Daily" or "Every 6 hours". */
export function formatInterval(hours: number, i18n: Wording): string {
  if (hours === 1) return i18n.t('schedule.hourly');
  if (hours === HOURS_PER_DAY) return i18n.t('schedule.daily');
  return hours % HOURS_PER_DAY === 0 ? i18n.t('schedule.every_days', { days: hours / HOURS_PER_DAY }) : i18n.t('schedule.every_hours', { hours });
}

/** A schedule, such as "Mon, Fri at 02:00". The time zone is named unless it is the user's own. */
export function formatSchedule(schedule: Schedule, i18n: Wording): string {
  // Long intervals are counted from a Monday.
  const text = formatTimes(schedule.every_hours === HOURS_PER_WEEK ? { ...schedule, every_hours: HOURS_PER_DAY, days: [MONDAY] } : schedule, i18n);
  return schedule.time_zone === localTimeZone() ? text : i18n.t('schedule.in_zone', { schedule: text, zone: schedule.time_zone });
}

function formatTimes(schedule: Schedule, i18n: Wording): string {
  const { start, every_hours: hours } = schedule;
  const interval = formatInterval(hours, i18n);
  const days = formatDays(activeDays(schedule), i18n);
  if (hours % HOURS_PER_DAY === 0) return i18n.t('schedule.at', { when: days ?? interval, start });
  return days === undefined ? i18n.t('schedule.from', { interval, start }) : i18n.t('schedule.from_on', { interval, start, days });
}

/** Returns undefined for every day. */
function formatDays(days: readonly number[], i18n: Wording): string | undefined {
  if (days.length === WEEKDAYS.length) return undefined;
  const names = days.map((day) => formatWeekday(day, i18n.locale));
  const isRange = days.length > 2 && days.every((day, index) => day - index === days[0]);
  return isRange
    ? i18n.t('schedule.day_range', { first: names[0] ?? '', last: names.at(-1) ?? '' })
    : new Intl.ListFormat(i18n.locale, { style: 'narrow' }).format(names);
}
