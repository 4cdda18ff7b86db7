// Keeps a batch of the scripted platform running, so that a test can act meanwhile.

import { act } from '@testing-library/react';
import { vi } from 'vitest';

import type { BatchStepStatus, CommandResults } from '../api/generated/contract';
import type { ScriptedPlatform } from '../platform/testing/scripted';

/**
 * Withholds the response to `command`, and answers `batch_progress` with `progress`. The returned function delivers
 * the response, or `result` in its place.
 */
export function holdBatch<Name extends 'instances_act' | 'instances_replicate' | 'class_enroll' | 'users_remove'>(
  platform: ScriptedPlatform,
  command: Name,
  progress: readonly BatchStepStatus[] | null = null,
): (result?: CommandResults[Name]) => Promise<void> {
  let release: (result: unknown) => void;
  const released = new Promise((resolve) => (release = resolve));

  const call = platform.call.bind(platform);
  vi.spyOn(platform, 'call').mockImplementation(async (name, args) => {
    const response: unknown = await call(name, args);
    if (name === 'batch_progress') return progress as never;
    return (name === command ? ((await released) ?? response) : response) as never;
  });

  return (result) =>
    act(async () => {
      release(result);
      await released;
    });
}
