import { expect, it } from 'vitest';

import type { ActivityEntry } from '../api/generated/contract';
import { selectTimelineMarkers, sortNewestFirst } from './activityTimeline';

it('keeps problems and earlier minutes on the timeline after a burst of events', () => {
  const problem = { kind: 'machine_unreachable', at: '2026-01-01T10:00:00Z' } as const;
  const burst = Array.from({ length: 200 }, () => ({ kind: 'instance_ready', at: '2026-01-01T10:30:00Z' }) as const);
  const earlier = { kind: 'instance_ready', at: '2026-01-01T10:10:00Z' } as const;
  expect(selectTimelineMarkers([...burst, earlier, problem], 3)).toEqual([burst[0], earlier, problem]);
});

it('does not keep an entry on top that was made while the clock was a year ahead', () => {
  const entries = ['2026-01-01T10:00:00Z', '2027-01-01T10:05:00Z', '2026-01-01T10:10:00Z', '2026-01-01T09:00:00Z'].map(
    (at, id) => ({ id, at }) as ActivityEntry,
  );
  expect(sortNewestFirst(entries, Date.parse('2026-01-01T11:00:00Z')).map(({ id }) => id)).toEqual([2, 1, 0, 3]);
});
