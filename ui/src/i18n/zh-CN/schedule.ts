import type { schedule as english } from '../en/schedule';
import type { InWords } from '../en';

/** Messages for recurring schedules. */
export const schedule: InWords<typeof english> = {
  'schedule.repeat': '重复',
  'schedule.time': '时间',
  'schedule.start': '开始时间',
  'schedule.start.invalid': '请输入 24 小时制时间，例如 02:00。',
  'schedule.days': '运行日',
  'schedule.days.hint': '至少选择一天。“每天”只选一天即为每周一次。',
  'schedule.time_zone': '时区',
  'schedule.hourly': '每小时',
  'schedule.daily': '每天',
  'schedule.every_hours': '每 {{hours}} 小时',
  'schedule.every_days': '每 {{days}} 天',
  'schedule.at': '{{when}} {{start}}',
  'schedule.from': '{{interval}}，从 {{start}} 起',
  'schedule.from_on': '{{days}}，{{interval}}，从 {{start}} 起',
  'schedule.day_range': '{{first}}至{{last}}',
  'schedule.in_zone': '{{schedule}}（{{zone}}）',
};
