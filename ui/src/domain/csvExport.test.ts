import { describe, expect, it } from 'vitest';

import { formatCsv, keepAsText } from './csvExport';

const cell = (text: string) => formatCsv([[text]]).slice(1, -2);

describe('formatCsv', () => {
  it('writes a byte order mark, quoted text, plain numbers and CRLF', () =>
    expect(formatCsv([['王小明', 'O’Neil, "Sam"\nJr.', 3, null], ['Anne-Marie']])).toBe('\uFEFF"王小明","O’Neil, ""Sam""\nJr.",3,\r\n"Anne-Marie"\r\n'));

  it.each(['=1+1', '+1', '-1', '@SUM(A1)', '  =1+1', '\u3000=1', '\u00A0=1', '\u200B=1', '\uFEFF=1', '\0=1', '＝1＋1', '＋1', '－1', '＠a', '﹦1'])(
    'keeps %j from becoming a formula',
    (text) => expect(cell(text)).toBe(`"'${text}"`),
  );

  it.each([
    ['\t=1', `"'\t'=1"`],
    ['\r=1', `"'\r'=1"`],
    ['Li;=1+1', `"Li;'=1+1"`],
    ['Li;"=1', `"Li;'""=1"`],
  ])('guards %j where a tab or a semicolon separates cells', (text, expected) => expect(cell(text)).toBe(expected));

  it('leaves signs inside text alone', () => expect(cell('li+class@example.org')).toBe('"li+class@example.org"'));
});

it('keepAsText marks only text that would be read as a number or a date', () =>
  expect(['007', '3-4', '1e5', '07 张三', 'Li'].map(keepAsText)).toEqual(["'007", "'3-4", "'1e5", '07 张三', 'Li']));
