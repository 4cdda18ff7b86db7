import { useEffect, useState } from 'react';

import { useSession } from '.';
import type { PoolChange, ProtectionLoss } from '../api/generated/contract';
import { chooseInformedHost, listVerifyingHosts } from '../domain/protection';
import type { AnnouncedLoss, CheckedChange } from '../domain/protectionCheck';
import { useI18n } from '../i18n/useI18n';
import { useQuery } from './useQuery';

/** How long an action waits for its preview. A backup target that hangs must not hold up an urgent drain. */
const PREVIEW_WAIT_MS = 10_000;
/**
 * Others change the pool while a dialog is open. A stale preview would omit losses, and the verification would blame
 * this change for theirs.
 */
export const PREVIEW_INTERVAL_MS = 5000;

/** What a change would take from the instances, and the means to verify that afterwards. */
export interface ProtectionPreview {
  /** `idle` if there is no change. */
  readonly state: 'idle' | 'checking' | 'ready' | 'failed';
  readonly losses: readonly ProtectionLoss[];
  /** What the instances also lack while the change's offline host is off. */
  readonly duringOutage: readonly ProtectionLoss[];
  /** Set while the action should wait, so that the user sees the losses first. */
  readonly disabledReason: string | undefined;
  /** To be called once the pool has accepted the change. `chosen` are further losses that the user has asked for. */
  readonly verify: (change: CheckedChange, chosen?: readonly AnnouncedLoss[]) => void;
}

interface Options {
  /** ID of the host to ask if there is no cluster network. */
  readonly host?: string;
  /** How long a change must stay the same before it is previewed, for one that the user types. */
  readonly delayMs?: number;
}

/** Asks the pool what a change would take from its instances. */
export function useProtectionPreview(requested: PoolChange | undefined, { host: standaloneHost, delayMs = 0 }: Options = {}): ProtectionPreview {
  const session = useSession();
  const i18n = useI18n();
  const change = session.supports('backups') ? requested : undefined;
  const key = change && JSON.stringify(change);
  const isSettled = useHasLasted(key, delayMs);
  const isOverdue = useHasLasted(key, PREVIEW_WAIT_MS);

  const host = session.pool((state) => chooseInformedHost(state.pool, standaloneHost)?.id);
  const before = useQuery('preview_protection', change && host !== undefined ? { host, request: {} } : undefined, PREVIEW_INTERVAL_MS);
  const after = useQuery('preview_protection', change && host !== undefined && isSettled ? { host, request: change } : undefined, PREVIEW_INTERVAL_MS);
  const losses = after.data?.losses ?? [];
  const duringOutage = after.data?.during_outage ?? [];

  const findState = (): ProtectionPreview['state'] => {
    if (!change) return 'idle';
    // A query keeps its last result after a failure, and that may no longer hold.
    if (after.error || host === undefined) return 'failed';
    return after.data && (before.data || before.error) ? 'ready' : 'checking';
  };
  const state = findState();

  // Listed before the change, which may dissolve the cluster network.
  const pool = session.pool((current) => current.pool);
  const verify: ProtectionPreview['verify'] = (checked, chosen = []) => {
    if (!change) return;
    const hosts = listVerifyingHosts(pool, host, change.removed_host);
    session.protection.verify({ change: checked, hosts, before: before.data?.instances, announced: [...losses, ...duringOutage, ...chosen] });
  };

  return { state, losses, duringOutage, disabledReason: state === 'checking' && !isOverdue ? i18n.t('protection.checking') : undefined, verify };
}

/** Whether `key` has had its value for `durationMs`. */
function useHasLasted(key: string | undefined, durationMs: number): boolean {
  const [lasted, setLasted] = useState<string | undefined>(undefined);
  useEffect(() => {
    if (key === undefined || durationMs === 0) return;
    const timer = setTimeout(() => setLasted(key), durationMs);
    return () => {
      clearTimeout(timer);
      setLasted(undefined);
    };
  }, [key, durationMs]);
  return durationMs === 0 || lasted === key;
}
