import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, it } from 'vitest';

const ROOT = dirname(dirname(fileURLToPath(import.meta.url)));

it('every user-select rule has a -webkit- equivalent, which WebKit needs for copying', () => {
  const sheets = readdirSync(ROOT, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.css'));
  const rules = sheets.flatMap((file) =>
    readFileSync(join(ROOT, file), 'utf8')
      .split('}')
      .map((rule) => ({ file, rule })),
  );
  const selectRules = rules.filter(({ rule }) => /[^-]user-select:/.test(rule));
  expect(selectRules.length).toBeGreaterThan(10);
  const unprefixed = selectRules.filter(({ rule }) => {
    const value = /[^-]user-select: (\w+);/.exec(rule)?.[1];
    return !rule.includes(`-webkit-user-select: ${String(value)};`);
  });
  expect(unprefixed).toEqual([]);
});
