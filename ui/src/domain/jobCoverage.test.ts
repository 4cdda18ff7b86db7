import { expect, it } from 'vitest';

import type { BackupSelection, Instance, PoolHost } from '../api/generated/contract';
import { jobCovers } from './backupJobs';
import cases from './jobCoverage.cases.json?raw';

interface Case {
  job_host: string | null;
  selection: BackupSelection | null;
  host: string;
  instance: string;
  group: string | null;
  disks: number;
  is_covered: boolean;
}

it.each(JSON.parse(cases) as Case[])('covers an instance as the agent does: case %#', (sample) => {
  const { job_host: jobHost, selection, group } = sample;
  const job = { target: { folder: '/mnt' }, ...(jobHost !== null && { host: jobHost }), ...(selection && { selection }) };
  const host = { host: { id: sample.host } } as PoolHost;
  const instance = { id: sample.instance, spec: { disks: Array.from({ length: sample.disks }), placement: { group } } } as Instance;

  expect(jobCovers(job, host, instance)).toBe(sample.is_covered);
});
