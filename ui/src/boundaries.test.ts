// Enforces the UI's layering by checking which modules import which.

import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join, normalize, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, it } from 'vitest';

const SRC_DIR = dirname(fileURLToPath(import.meta.url));

const files = readdirSync(SRC_DIR, { recursive: true, encoding: 'utf8' })
  .filter((file) => /\.tsx?$/.test(file))
  .map((file) => file.split(sep).join('/'));

function importsOf(file: string): string[] {
  const text = readFileSync(join(SRC_DIR, file), 'utf8');
  return [...text.matchAll(/(?:from|import)\s*\(?\s*'([^']+)'/g)].map((match) => {
    const target = match[1] ?? '';
    return target.startsWith('.')
      ? normalize(join(dirname(file), target))
          .split(sep)
          .join('/')
      : target;
  });
}

function isTest(file: string): boolean {
  return /\.test\.tsx?$/.test(file) || file.startsWith('testing/') || file.startsWith('platform/testing/');
}

function findViolations(appliesTo: (file: string) => boolean, isForbidden: (target: string, file: string) => boolean): string[] {
  return files
    .filter((file) => appliesTo(file) && !isTest(file))
    .flatMap((file) =>
      importsOf(file)
        .filter((target) => isForbidden(target, file))
        .map((target) => `${file} imports ${target}`),
    );
}

describe('module boundaries', () => {
  it('the scan finds the source files', () => expect(files.length).toBeGreaterThan(60));

  it('only the platform layer imports Tauri', () =>
    expect(
      findViolations(
        (file) => !file.startsWith('platform/'),
        (target) => target.startsWith('@tauri-apps'),
      ),
    ).toEqual([]));

  it('features never import each other', () =>
    expect(
      findViolations(
        (file) => file.startsWith('features/'),
        (target, file) => target.startsWith('features/') && target.split('/')[1] !== file.split('/')[1],
      ),
    ).toEqual([]));

  it('primitives import nothing specific to the app', () =>
    expect(
      findViolations(
        (file) => file.startsWith('primitives/'),
        (target) => /^(api|domain|session|platform|components|features|app|i18n)\//.test(target),
      ),
    ).toEqual([]));

  it('the domain layer imports no components, stores or platform code', () =>
    expect(
      findViolations(
        (file) => file.startsWith('domain/'),
        (target) => /^(session|platform|components|features|app|primitives)\b|^react|^zustand/.test(target),
      ),
    ).toEqual([]));

  it('production code never imports test support', () =>
    expect(
      findViolations(
        () => true,
        (target) => target.includes('testing/'),
      ),
    ).toEqual([]));

  it('only the app shell composes features', () =>
    expect(
      findViolations(
        (file) => !file.startsWith('app/') && !file.startsWith('features/'),
        (target) => target.startsWith('features/'),
      ),
    ).toEqual([]));
});
