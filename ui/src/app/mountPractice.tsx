import { createPracticePlatform, type PracticeOptions } from '../platform/practice';
import type { Engine } from '../platform/practice/engine';
import type { Session } from '../session';
import { mountApp } from './mountApp';
import { PracticeApp } from './PracticeApp';

interface MountOptions extends PracticeOptions {
  /** Returns to the app that opened the practice pool. */
  readonly onLeave?: () => void;
}

/** Starts a session on a practice pool and renders it. Disposing of the session unmounts it and stops the clock. */
export async function mountPractice(engine: Engine, { onLeave, ...options }: MountOptions = {}): Promise<Session> {
  const platform = createPracticePlatform(engine, options);
  const session = await mountApp(platform, <PracticeApp onLeave={onLeave} />);
  return {
    ...session,
    dispose: () => {
      platform.practice.pause();
      session.dispose();
    },
  };
}
