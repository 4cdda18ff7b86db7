// The pool's status in the app header.

import { screen } from '@testing-library/react';
import { beforeEach, expect, it, onTestFinished } from 'vitest';

import type { Problem } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { buildPool } from '../platform/testing/scenes';
import { openScene } from '../testing/openScene';

beforeEach(() => initI18n('en'));

it.each<[Problem[], string]>([
  [[], 'Healthy'],
  [[{ kind: 'restart_pending' }], '1 host needs a reboot'],
  [[{ kind: 'restart_pending' }, { kind: 'clock_unset' }], 'Minor problems on 1 host'],
])('calls a host healthy only if it has no problem: %j', async (problems, status) => {
  const { session } = openScene('one', { pool: buildPool([{ number: 1, name: 'front', gib: 16, problems }], []) });
  onTestFinished(() => session.dispose());

  expect(await screen.findByRole('button', { name: status })).toBeVisible();
});
