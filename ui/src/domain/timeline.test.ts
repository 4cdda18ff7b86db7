import { expect, it } from 'vitest';

import { toMark } from './timeline';

it('trouble stays on the line, however much has happened since', () => {
  const lost = { kind: 'machine_unreachable' } as const;
  const since = Array.from({ length: 200 }, () => ({ kind: 'instance_ready' }) as const);
  expect(toMark([...since, lost], 3)).toEqual([since[0], since[1], lost]);
});
