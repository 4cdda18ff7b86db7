// Verifies the instances' protection once a change has ended, and keeps what it finds until the user has dealt with it.

import { create, type StoreApi, type UseBoundStore } from 'zustand';

import { formatNameList } from '../domain/displayNames';
import type { Message } from '../domain/message';
import { FIRST_POOL } from '../domain/pools';
import { describeOutcome, hasEnded, judgeOutcome, type CheckOutcome, type ProtectionCheck } from '../domain/protectionCheck';
import { uuidV7 } from '../domain/uuid';
import { currentI18n } from '../i18n/useI18n';
import type { Platform } from '../platform';
import { readStored, writeStored } from './browserStorage';
import type { PoolStore } from './pool';
import { offerAction, type ToastStore } from './toasts';

/** Time for a change to reach every host. One that has not heard of it would report no loss. */
export const SETTLE_MS = 5000;
/** A loss is reported only if it lasts this many comparisons: a replica is briefly absent while a migration reverses it. */
export const COMPARISONS_MAX = 3;
/** Longer than usual, because the user may have looked away during a drain. */
const TOAST_DURATION_MS = 60_000;

const STORAGE_KEY = 'millpond.protection-checks.1';

export type ProtectionCheckStore = UseBoundStore<StoreApi<{ readonly checks: readonly ProtectionCheck[] }>>;

export interface ProtectionChecker {
  /** The checks that are pending, or whose outcome needs attention. */
  readonly store: ProtectionCheckStore;
  /** Verifies a change that the pool has accepted, as soon as it has ended. */
  readonly verify: (check: Omit<ProtectionCheck, 'id' | 'outcome'>) => void;
  /** Compares once more, and clears the check if the protection is back. */
  readonly recheck: (id: string) => Promise<void>;
  readonly dismiss: (id: string) => void;
  readonly dispose: () => void;
}

interface Dependencies {
  readonly platform: Pick<Platform, 'call' | 'notify' | 'pools' | 'missingFeatures'>;
  readonly pool: PoolStore;
  readonly toasts: ToastStore;
  readonly showAlerts: () => void;
}

/** Creates the checker. A drain can outlast the window, so the checks are stored, and the next session of their pool resumes them. */
export function createProtectionChecker({ platform, pool, toasts, showAlerts }: Dependencies): ProtectionChecker {
  const storageKey = `${STORAGE_KEY}.${platform.pools?.current ?? FIRST_POOL}`;
  // The practice pool shares the storage with the real one.
  const stored = platform.missingFeatures?.has('backups') ? [] : loadChecks(storageKey);
  const store: ProtectionCheckStore = create(() => ({ checks: stored }));
  const timers = new Map<string, ReturnType<typeof setTimeout>>();
  let isDisposed = false;

  const replace = (id: string, check: ProtectionCheck | undefined) => {
    const apply = (checks: readonly ProtectionCheck[]) => [...checks.filter((other) => other.id !== id), ...(check ? [check] : [])];
    store.setState(({ checks }) => ({ checks: apply(checks) }));
    // Read again, because another tab of the web console may have stored checks of its own.
    writeStored(storageKey, JSON.stringify(apply(loadChecks(storageKey))));
  };
  const record = (check: ProtectionCheck, outcome: CheckOutcome) => replace(check.id, outcome.kind === 'as_announced' ? undefined : { ...check, outcome });

  const compare = async ({ hosts, before, announced }: ProtectionCheck): Promise<CheckOutcome> => {
    if (!before) return { kind: 'unchecked' };

    for (const host of hosts.filter((id) => pool.getState().pool.hosts.get(id)?.link.state === 'connected')) {
      const actual = await platform.call('preview_protection', { host, request: {} }).catch(() => undefined);
      if (actual) return judgeOutcome(before, announced, actual.instances, pool.getState().pool);
    }
    return { kind: 'unchecked' };
  };

  const report = ({ change }: ProtectionCheck, outcome: CheckOutcome) => {
    if (outcome.kind === 'as_announced') return;
    const i18n = currentI18n();
    const title = describeOutcome(change, outcome.kind);
    const reason: Message =
      outcome.kind === 'losses'
        ? { key: 'protection.affected', values: { names: formatNameList([...new Set(outcome.losses.map(({ name }) => name))], i18n) } }
        : { key: 'protection.unchecked.line' };

    offerAction(toasts, { kind: 'refused', title, reasons: [reason] }, { label: { key: 'protection.show' }, run: showAlerts }, TOAST_DURATION_MS);
    if (!document.hasFocus()) platform.notify(i18n.format(title), i18n.format(reason));
  };

  const schedule = (check: ProtectionCheck, comparisons = 0, found?: CheckOutcome) => {
    const timer = setTimeout(() => void advance(check, comparisons, found), SETTLE_MS);
    timers.set(check.id, timer);
  };

  const advance = async (check: ProtectionCheck, comparisons: number, found: CheckOutcome | undefined) => {
    timers.delete(check.id);
    const { pool: current, live } = pool.getState();
    if (!live || !hasEnded(check.change, current)) {
      schedule(check);
      return;
    }

    const latest = await compare(check);
    if (isDisposed) return;

    // A request that fails does not refute the losses that an earlier one found.
    const outcome = latest.kind === 'unchecked' ? (found ?? latest) : latest;
    if (outcome.kind !== 'as_announced' && comparisons + 1 < COMPARISONS_MAX) {
      schedule(check, comparisons + 1, outcome);
      return;
    }

    record(check, outcome);
    report(check, outcome);
  };

  for (const check of stored) if (!check.outcome) schedule(check);

  const find = (id: string) => store.getState().checks.find((check) => check.id === id);
  return {
    store,
    verify: (request) => {
      const check = { ...request, id: uuidV7() };
      replace(check.id, check);
      if (!isDisposed) schedule(check);
    },
    recheck: async (id) => {
      const check = find(id);
      const outcome = check && (await compare(check));
      // The user may have dismissed it meanwhile.
      if (!outcome || !find(id)) return;

      if (outcome.kind !== 'unchecked') record(check, outcome);
      toasts.getState().show({ kind: 'said', message: { key: `protection.rechecked.${outcome.kind}` } });
    },
    dismiss: (id) => replace(id, undefined),
    dispose: () => {
      isDisposed = true;
      for (const timer of timers.values()) clearTimeout(timer);
    },
  };
}

function loadChecks(storageKey: string): readonly ProtectionCheck[] {
  try {
    const checks: unknown = JSON.parse(readStored(storageKey) ?? '[]');
    return Array.isArray(checks) ? (checks as ProtectionCheck[]) : [];
  } catch {
    return [];
  }
}
