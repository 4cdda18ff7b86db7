// Formats a lesson's measurements and targets.

import type { GoalResult, LessonGoal, Unit } from '../api/generated/practice';
import { formatElapsed, formatMib } from './format';
import type { Message } from './message';

const DECIMALS = 2;
const DECIMALS_MAX = 6;

const UNIT_SUFFIXES = { count: '', percent: '%', milliseconds: ' ms', watts: ' W', kwh: ' kWh' } as const;

/** Formats a value with its unit: "3", "12.5%", "1 min 30 s", "2.2 kWh". */
export function formatQuantity(value: number, unit: Unit, locale: string, decimals = DECIMALS): string {
  const digits = { maximumFractionDigits: decimals };
  switch (unit) {
    case 'mib':
      return formatMib(value, locale);
    case 'seconds':
      // Beyond an hour, `formatElapsed` drops the minutes, which may decide a goal.
      if (value >= 3600) return formatQuantity(value / 3600, 'hours', locale, decimals);
      return value >= 60 ? formatElapsed(value * 1000, locale) : `${value.toLocaleString(locale, digits)} ${locale.startsWith('zh') ? '秒' : 's'}`;
    case 'hours':
      return `${value.toLocaleString(locale, digits)} ${locale.startsWith('zh') ? '小时' : 'h'}`;
    default:
      return value.toLocaleString(locale, digits) + UNIT_SUFFIXES[unit];
  }
}

/** Formats a goal's measured value, with more decimals where rounding would make a near miss look like the target. */
export function formatMeasured({ unit, at_least: min, at_most: max }: LessonGoal, { value }: GoalResult, locale: string): string {
  if (value === null) return '–';
  const missedBound = min !== null && value < min ? min : max !== null && value > max ? max : undefined;
  const text = formatQuantity(value, unit, locale);
  return missedBound !== undefined && text === formatQuantity(missedBound, unit, locale) ? formatQuantity(value, unit, locale, DECIMALS_MAX) : text;
}

/** Describes a goal's target: "at most 2.2 kWh". */
export function describeTarget({ unit, at_least: min, at_most: max }: LessonGoal, locale: string): Message {
  const values = { min: formatQuantity(min ?? 0, unit, locale), max: formatQuantity(max ?? 0, unit, locale) };
  if (max === null) return { key: 'lessons.target.at_least', values };
  if (max === (min ?? 0)) return { key: 'lessons.target.exactly', values };
  return { key: min === null ? 'lessons.target.at_most' : 'lessons.target.between', values };
}
