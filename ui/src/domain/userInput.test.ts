// Tests for parsing user input: sizes, counts, instance names and name lists.

import { describe, expect, it } from 'vitest';

import { toInstanceName, defaultCloneName, parseNameList, numberedNames } from './instanceNames';
import { isInstanceName } from './displayNames';
import { parseSizeMib, parseInteger } from './userInput';

describe('size input', () => {
  it.each([
    ['512', 512],
    ['1.000', 1000],
    ['1,000', 1000],
    ['1 000', 1000],
    ['1.234.567', 1_234_567],
    ['10 GB', 10_240],
    ['10g', 10_240],
    ['1 GiB', 1024],
    ['1024 MB', 1024],
    ['2,5 GiB', 2560],
    ['2.5GB', 2560],
    ['1 TB', 1_048_576],
    ['１０ＧＢ', 10_240],
  ])('parses %s', (text, mib) => expect(parseSizeMib(text)).toBe(mib));

  it.each(['', 'much', '1.5', '-1', '1e3', '10 KB', '1.2.3', '1,00,0', '5 GBB', 'GB'])('rejects "%s"', (text) => expect(parseSizeMib(text)).toBeUndefined());

  it('parses a count as a plain integer', () => {
    expect(parseInteger(' 30 ')).toBe(30);
    expect(parseInteger('３０')).toBe(30);
    expect(parseInteger('1.5')).toBeUndefined();
  });
});

describe('name input', () => {
  it.each([
    ['Büro Ablage', 'buero-ablage'],
    ['Straße', 'strasse'],
    ['Bjørn', 'bjoern'],
    ['Café René', 'cafe-rene'],
    ['O’Neill_2', 'oneill-2'],
    ['  --web--  ', 'web'],
    ['Łódź', 'lodz'],
    ['小明', ''],
    ['x'.repeat(80), 'x'.repeat(63)],
  ])('converts %s to a valid instance name', (input, name) => {
    expect(toInstanceName(input)).toBe(name);
    if (name !== '') expect(isInstanceName(name)).toBe(true);
  });
});

describe('batch names', () => {
  it('are zero-padded to a common width and skip names in use', () => {
    const thirty = numberedNames('web', 30, new Set());
    expect([thirty[0], thirty.at(-1), thirty.length]).toEqual(['web-01', 'web-30', 30]);
    expect(numberedNames('web', 3, new Set(['web-2']))).toEqual(['web-1', 'web-3', 'web-4']);
    expect(numberedNames('web', 9, new Set(['web-1']))[0]).toBe('web-01');
    expect(numberedNames('x'.repeat(63), 10, new Set()).every(isInstanceName)).toBe(true);
  });

  it.each([
    ['Ada Lovelace\r\nGrace Hopper\n\n', ['ada-lovelace', 'grace-hopper']],
    ['ada, lin，mo', ['ada', 'lin', 'mo']],
    ['ada, lin，mo\nmax、eva; Tom Lee；\r\nkim', ['ada', 'lin', 'mo', 'max', 'eva', 'tom-lee', 'kim']],
    ['张伟,李娜\n王芳,刘洋', ['tiny-1', 'tiny-2', 'tiny-3', 'tiny-4']],
    ['Lovelace, Ada\nHopper, Grace', ['lovelace-ada', 'hopper-grace']],
    ['Ada\tLovelace\nGrace\tHopper', ['ada-lovelace', 'grace-hopper']],
    ['ada lin  mo', ['ada', 'lin', 'mo']],
    ['ada', ['ada']],
    ['', []],
  ])('are parsed from the list %j', (text, names) => expect(parseNameList(text, 'tiny', new Set()).map(({ name }) => name)).toEqual(names));

  it('are unique for clones, even of an instance with the longest name', () => {
    expect(defaultCloneName('web', new Set(['web']))).toBe('web-copy');
    expect(defaultCloneName('web', new Set(['web-copy', 'web-copy-2']))).toBe('web-copy-3');
    const long = 'a'.repeat(63);
    expect(defaultCloneName(long, new Set([long]))).toBe(`${'a'.repeat(58)}-copy`);
  });

  it('report why a name differs from the input', () => {
    expect(parseNameList('max\nMax\nmax\nBüro\n小明\nlin', 'tiny', new Set(['lin', 'tiny-1']))).toEqual([
      { typed: 'max', name: 'max', why: undefined },
      { typed: 'Max', name: 'max-2', why: 'twice' },
      { typed: 'max', name: 'max-3', why: 'twice' },
      { typed: 'Büro', name: 'buero', why: 'letters' },
      { typed: '小明', name: 'tiny-2', why: 'letters' },
      { typed: 'lin', name: 'lin-2', why: 'taken' },
    ]);
  });
});

it('numbers all entries that have no usable characters consistently', () => {
  expect(parseNameList('张伟\n李娜\n张伟', 'tiny', new Set()).map(({ why }) => why)).toEqual(['letters', 'letters', 'twice']);
  const names = (count: number) => parseNameList(Array.from({ length: count }, () => '王小明').join('\n'), 'tiny', new Set()).map(({ name }) => name);
  expect(names(2)).toEqual(['tiny-1', 'tiny-2']);
  expect(names(11).slice(8)).toEqual(['tiny-09', 'tiny-10', 'tiny-11']);
});
