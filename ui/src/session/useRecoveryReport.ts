import { useSession } from '.';
import type { HostRecovery, InstanceRecovery } from '../api/generated/contract';
import { RECOVERY_REPORT_INTERVAL_MS } from '../domain/recoveryReport';
import { useQuery } from './useQuery';

/** The recovery report. One that cannot be refreshed is withdrawn, because the user would take it for the current one. */
export function useRecoveryReport(isWanted: boolean, intervalMs = RECOVERY_REPORT_INTERVAL_MS, revision?: string): readonly HostRecovery[] | undefined {
  const isSupported = useSession().supports('recovery_report');
  const { data, error } = useQuery('recovery_report', isWanted && isSupported ? {} : undefined, intervalMs, revision);
  return error ? undefined : data;
}

/** What the failure of its host would do to an instance. */
export function useInstanceRecovery(id: string, isWanted: boolean): InstanceRecovery | undefined {
  return useRecoveryReport(isWanted)
    ?.flatMap(({ instances }) => instances)
    .find(({ instance }) => instance === id);
}
