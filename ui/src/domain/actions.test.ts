import { describe, expect, it } from 'vitest';

import type { Instance, ConnectionState, BootProgress, RunState } from '../api/generated/contract';
import { INSTANCE_ACTIONS, actionDisabledReason, consoleDisabledReason } from './actions';

const CONNECTED: ConnectionState = { state: 'connected', since: '2026-01-31T08:00:00Z' };
const UNREACHABLE: ConnectionState = {
  state: 'unreachable',
  since: '2026-01-31T08:00:00Z',
  error: { code: 'unreachable', message: 'gone', details: {} },
  retry_at: '2026-01-31T08:00:10Z',
};

function instanceIn(state: RunState, progress: BootProgress | null = null): Pick<Instance, 'state' | 'progress'> {
  return { state, progress };
}

function allowedActions(instance: Pick<Instance, 'state' | 'progress'>): string[] {
  return INSTANCE_ACTIONS.filter((action) => !actionDisabledReason(action, instance, CONNECTED));
}

describe('instance actions', () => {
  it.each([
    ['creating', null, ['delete']],
    ['stopped', null, ['start', 'reset', 'delete']],
    ['starting', null, ['stop', 'force_stop', 'reset', 'delete']],
    ['running', 'booting', ['stop', 'restart', 'force_stop', 'reset', 'delete']],
    ['running', 'ready', ['stop', 'restart', 'force_stop', 'reset', 'delete']],
    ['paused', null, ['stop', 'restart', 'force_stop', 'reset', 'delete']],
    ['stopping', null, ['force_stop', 'reset', 'delete']],
    ['failed', null, ['start', 'reset', 'delete']],
    ['deleting', null, []],
  ] as const)('allowed in state %s (%s): %j', (state, progress, actions) => expect(allowedActions(instanceIn(state, progress))).toEqual(actions));

  it('report why they are disabled', () => {
    expect(actionDisabledReason('start', instanceIn('running', 'ready'), CONNECTED)).toEqual({ key: 'blocked.ready' });
    expect(actionDisabledReason('stop', instanceIn('stopped'), CONNECTED)).toEqual({ key: 'blocked.stopped' });
  });

  it('are all disabled while the host is unreachable', () => {
    for (const action of INSTANCE_ACTIONS) {
      expect(actionDisabledReason(action, instanceIn('running', 'ready'), UNREACHABLE)).toEqual({ key: 'blocked.link' });
    }
  });
});

describe('console', () => {
  it('is available from starting through stopping', () => {
    for (const state of ['starting', 'running', 'paused', 'stopping'] as const) {
      expect(consoleDisabledReason(instanceIn(state), CONNECTED)).toBeUndefined();
    }
  });
  it('reports why it is unavailable', () => {
    expect(consoleDisabledReason(instanceIn('creating'), CONNECTED)).toEqual({ key: 'blocked.console.creating' });
    expect(consoleDisabledReason(instanceIn('stopped'), CONNECTED)).toEqual({ key: 'blocked.console.off' });
    expect(consoleDisabledReason(instanceIn('running'), UNREACHABLE)).toEqual({ key: 'blocked.link' });
  });
});
