// The report of a pool self-test for the scripted platform.

import type { CheckKind, PoolSnapshot, SelfTest, SelfTestCheck } from '../../api/generated/contract';

const HOST_CHECKS: readonly CheckKind[] = ['agent', 'image', 'qemu', 'kvm', 'microvm', 'dhcp', 'dns', 'firewall', 'uefi', 'tpm'];

/** Returns a test in which the first host has a slow disk and no backup job, and the last one a confined swtpm. */
export function createSelfTest({ machines }: PoolSnapshot, state: SelfTest['state']): SelfTest {
  const hosts = machines.map(({ id, host, name }) => ({ id: host?.id ?? id, name, system: 'Debian 13' }));
  const checks = hosts.flatMap(({ id }, index) => {
    const check = (kind: CheckKind, result: Partial<SelfTestCheck> = {}): SelfTestCheck => ({
      host: id,
      kind,
      subject: null,
      outcome: 'passed',
      duration_ms: kind === 'qemu' ? 1400 : 0,
      value: null,
      problem: null,
      skip_reason: null,
      ...result,
    });
    const isConfined = (kind: CheckKind) => kind === 'tpm' && index === hosts.length - 1;
    return [
      ...HOST_CHECKS.map((kind) => check(kind, isConfined(kind) ? { outcome: 'failed', problem: 'swtpm: Could not open lockfile: Permission denied' } : {})),
      check('storage', { subject: 'default', value: 800, ...(index === 0 && { outcome: 'warning', value: 72_000, problem: 'a synced write takes 72 ms' }) }),
      check('backup', index === 0 ? { outcome: 'skipped', skip_reason: 'no_backup_job' } : { duration_ms: 4200 }),
      ...hosts
        .filter((other) => other.id !== id)
        .flatMap(({ name: subject }) => [check('throughput', { subject, value: 912 }), check('migration', { subject, duration_ms: 2300 })]),
    ];
  });
  return {
    task: 'self-test',
    state,
    started_at: '2026-03-02T09:30:00Z',
    hosts,
    checks: state === 'running' ? checks.slice(0, 3) : checks,
    needs_cleanup: false,
  };
}
