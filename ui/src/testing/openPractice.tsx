import { render } from '@testing-library/react';
import userEvent from '@testing-library/user-event';
import { onTestFinished } from 'vitest';

import type { PoolSetup } from '../api/generated/practice';
import { PracticeApp } from '../app/PracticeApp';
import { initI18n } from '../i18n';
import { createPracticePlatform } from '../platform/practice';
import { loadEngine } from '../platform/practice/engine';
import { TEST_SETTINGS } from '../platform/testing/scripted';
import { SessionProvider, startSession } from '../session';

/** Returns a practice platform on the real simulator, with English text. Without `setup`, it has the example pool. */
export async function createTestPractice(setup?: PoolSetup) {
  const engine = await loadEngine();
  if (!engine) throw new Error('the simulator is not built; run `make practice`');
  await initI18n('en');
  const platform = createPracticePlatform(engine, { settings: TEST_SETTINGS });
  if (setup) platform.practice.start(setup);
  onTestFinished(platform.practice.pause);
  return platform;
}

/** Renders the practice pool, paused. The session is disposed of when the test ends. */
export async function openPractice(setup?: PoolSetup) {
  const platform = await createTestPractice(setup);
  const session = startSession(platform, TEST_SETTINGS, platform.initialState);
  onTestFinished(session.dispose);
  render(
    <SessionProvider session={session}>
      <PracticeApp />
    </SessionProvider>,
  );
  return { platform, practice: platform.practice, session, user: userEvent.setup() };
}
