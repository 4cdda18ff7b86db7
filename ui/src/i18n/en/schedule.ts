/** Messages for recurring schedules. */
export const schedule = {
  'schedule.repeat': 'Repeat',
  'schedule.time': 'Time',
  'schedule.start': 'Start time',
  'schedule.start.invalid': 'Enter a 24-hour time such as 02:00.',
  'schedule.days': 'Days',
  'schedule.days.hint': 'Select at least one day. One day makes a daily schedule weekly.',
  'schedule.time_zone': 'Time zone',
  'schedule.hourly': 'Hourly',
  'schedule.daily': 'Daily',
  'schedule.every_hours': 'Every {{hours}} hours',
  'schedule.every_days': 'Every {{days}} days',
  'schedule.at': '{{when}} at {{start}}',
  'schedule.from': '{{interval}} from {{start}}',
  'schedule.from_on': '{{interval}} from {{start}}, {{days}}',
  'schedule.day_range': '{{first}}–{{last}}',
  'schedule.in_zone': '{{schedule}} ({{zone}})',
} as const;
