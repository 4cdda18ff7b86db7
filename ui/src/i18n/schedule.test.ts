import { expect, it } from 'vitest';

import { initI18n } from '.';
import type { Schedule } from '../api/generated/contract';
import { defaultSchedule } from '../domain/schedule';
import { formatSchedule } from './schedule';

it.each<[Partial<Schedule>, string, string]>([
  [{}, 'Daily at 02:00', '每天 02:00'],
  [{ days: [5, 1] }, 'Mon, Fri at 02:00', '周一、周五 02:00'],
  [{ days: [1, 2, 3, 4, 5], every_hours: 6 }, 'Every 6 hours from 02:00, Mon–Fri', '周一至周五，每 6 小时，从 02:00 起'],
  [{ every_hours: 1 }, 'Hourly from 02:00', '每小时，从 02:00 起'],
  [{ every_hours: 48 }, 'Every 2 days at 02:00', '每 2 天 02:00'],
  [{ every_hours: 168, time_zone: 'Pacific/Chatham' }, 'Mon at 02:00 (Pacific/Chatham)', '周一 02:00（Pacific/Chatham）'],
])('words the schedule %j in both languages', async (change, english, chinese) => {
  for (const [locale, expected] of [
    ['en', english],
    ['zh-CN', chinese],
  ] as const) {
    const catalogue = await initI18n(locale);
    expect(formatSchedule({ ...defaultSchedule(), ...change }, { locale, t: (key, values) => catalogue.t(key, { ...values }) })).toBe(expected);
  }
});
