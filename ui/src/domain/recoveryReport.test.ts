import { expect, it } from 'vitest';

import type { InstanceRecovery } from '../api/generated/contract';
import { findWorstFailure, groupGaps, summarizeHostRecovery } from './recoveryReport';

const failover = (instance: string, seconds: number): InstanceRecovery => ({
  instance,
  outcome: { kind: 'failover', host: 'b', back_after_s: seconds },
  data_loss: { kind: 'recent_writes', seconds: seconds * 10 },
  gap: null,
  fix: null,
});
const unprotected = (instance: string): InstanceRecovery => ({
  ...failover(instance, 1),
  outcome: { kind: 'manual_failover', host: 'b' },
  gap: { kind: 'not_protected' },
  fix: { kind: 'protect' },
});
const lost = (instance: string, host: string): InstanceRecovery => ({
  instance,
  outcome: { kind: 'down' },
  data_loss: { kind: 'everything' },
  gap: { kind: 'no_replica' },
  fix: { kind: 'replicate', host },
});
const summarize = (host: string, instances: InstanceRecovery[], fenced: string[] = []) => summarizeHostRecovery({ host, instances, fenced });

it('summarizes a failure by its slowest recovery, largest loss and worst outcome', () => {
  expect(summarize('a', [failover('web', 40), failover('db', 30), unprotected('wiki')])).toMatchObject({
    verdict: 'manual',
    counts: { automatic: 2, manual: 1, down: 0 },
    backAfterSeconds: 40,
    worstLoss: { kind: 'recent_writes', seconds: 400 },
  });
  expect(summarize('a', [])).toMatchObject({ verdict: 'idle', backAfterSeconds: undefined, worstLoss: { kind: 'nothing' } });
});

it('counts instances that are fenced on other hosts as down', () => {
  expect(summarize('witness', [], ['web', 'db'])).toMatchObject({ verdict: 'down', counts: { down: 2 } });
});

it('ranks the loss of all data above any downtime', () => {
  const summaries = [summarize('safe', [failover('web', 30)]), summarize('witness', [], ['web', 'db']), summarize('bare', [lost('files', 'b')])];
  expect(findWorstFailure(summaries)?.recovery.host).toBe('bare');
  expect(findWorstFailure(summaries.slice(0, 2))?.recovery.host).toBe('witness');
});

it('groups instances that one change fixes, severe gaps first', () => {
  const groups = groupGaps([failover('web', 30), unprotected('wiki'), lost('a', 'b'), lost('b', 'c'), lost('c', 'b')]);
  expect(groups.map(({ instances }) => instances)).toEqual([['a', 'c'], ['b'], ['wiki']]);
});
