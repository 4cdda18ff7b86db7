// Formats the simulator's measurements.

import { formatElapsed, formatPercent } from '../../domain/format';
import { dayOf, formatClock } from '../../domain/simulatedTime';
import type { I18n } from '../../i18n/useI18n';

function formatNumber(value: number, decimals: number, { locale }: I18n): string {
  return value.toLocaleString(locale, { maximumFractionDigits: decimals });
}

export const formatThreads = (threads: number, i18n: I18n) => formatNumber(threads, 1, i18n);
export const formatWatts = (watts: number, i18n: I18n) => `${formatNumber(watts, 0, i18n)} W`;
export const formatKwh = (kwh: number, i18n: I18n) => `${formatNumber(kwh, 2, i18n)} kWh`;
export const formatMs = (ms: number, i18n: I18n) => `${formatNumber(ms, 0, i18n)} ms`;
export const formatShare = (percent: number, i18n: I18n) => formatPercent(percent / 100, i18n.locale);
export const formatSeconds = (seconds: number, i18n: I18n) => (seconds === 0 ? i18n.t('instance.none') : formatElapsed(seconds * 1000, i18n.locale));

/** Formats a simulated time. The first day is not named. */
export function formatMoment(seconds: number, i18n: I18n, withSeconds = true): string {
  const time = formatClock(seconds, withSeconds);
  return dayOf(seconds) === 1 ? time : i18n.t('practice.time.on_day', { day: dayOf(seconds), time });
}
