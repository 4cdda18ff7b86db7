import { expect, it } from 'vitest';

import type { LessonGoal } from '../api/generated/practice';
import { describeTarget, formatMeasured, formatQuantity } from './lessonFigures';

const ENERGY: LessonGoal = { label: 'Energy', unit: 'kwh', at_least: null, at_most: 2.2 };

it('formats each unit', () => {
  expect([formatQuantity(3, 'count', 'en'), formatQuantity(12.5, 'percent', 'en'), formatQuantity(3072, 'mib', 'en')]).toEqual(['3', '12.5%', '3 GiB']);
  expect([0, 90, 5400].map((seconds) => formatQuantity(seconds, 'seconds', 'en'))).toEqual(['0 s', '1 min 30 s', '1.5 h']);
  expect(formatQuantity(22, 'seconds', 'zh-CN')).toBe('22 秒');
});

it('never rounds a near miss to the target', () => {
  expect(formatMeasured(ENERGY, { value: 2.2004, status: 'not_met' }, 'en')).toBe('2.2004 kWh');
  expect(formatMeasured(ENERGY, { value: 2.1996, status: 'met' }, 'en')).toBe('2.2 kWh');
});

it.each([
  [1, null, 'at_least'],
  [null, 1, 'at_most'],
  [null, 0, 'exactly'],
  [2, 2, 'exactly'],
  [1, 2, 'between'],
])('describes the range from %s to %s', (min, max, key) =>
  expect(describeTarget({ ...ENERGY, at_least: min, at_most: max }, 'en').key).toBe(`lessons.target.${key}`),
);
