import { findFailoverCleanups } from '../domain/failoverCleanup';
import { isUnexpectedlyDown } from '../domain/health';
import type { Pool } from '../domain/pool';
import type { PoolStore } from './pool';
import type { ToastStore } from './toasts';
import type { ViewStore } from './view';

/** Long enough for a user to return from powering on the host. */
const TOAST_DURATION_MS = 120_000;

interface Dependencies {
  readonly pool: PoolStore;
  readonly toasts: ToastStore;
  readonly view: ViewStore;
  readonly getHostName: (host: string) => string;
}

/**
 * Shows a toast that links to a host's panel when the host is back after an outage and needs cleanup. The toast is
 * dismissed once nothing is left to clean up.
 */
export function watchReturningHosts({ pool, toasts, view, getHostName }: Dependencies): { readonly dispose: () => void } {
  const failedHosts = new Set<string>();
  /** Toast IDs, by host ID. */
  const toastsByHost = new Map<string, number>();
  const checkPool = (current: Pool) => {
    const reconnected = [...failedHosts].filter((id) => current.hosts.get(id)?.link.state === 'connected');
    for (const host of current.hosts.values()) if (isUnexpectedlyDown(host)) failedHosts.add(host.id);
    if (reconnected.length + toastsByHost.size === 0) return;
    const { show, dismiss } = toasts.getState();
    const cleanups = findFailoverCleanups(current, Date.now());
    for (const [id, toast] of toastsByHost) {
      if (cleanups.some(({ host }) => host.id === id)) continue;
      dismiss(toast);
      toastsByHost.delete(id);
    }
    // A failover may be reported after the host reconnects, so it stays in `failedHosts` until then.
    for (const { host, hasReturned } of cleanups) {
      const { id } = host;
      if (!hasReturned || !failedHosts.delete(id)) continue;
      const run = () => {
        dismiss(toast);
        view.getState().navigate({ page: 'host', id });
      };
      const toast = show(
        { kind: 'said', message: { key: 'ha.failback.toast', values: { host: getHostName(id) } } },
        { durationMs: TOAST_DURATION_MS, action: { label: { key: 'ha.failback.show' }, run } },
      );
      toastsByHost.set(id, toast);
    }
  };
  checkPool(pool.getState().pool);
  const unsubscribe = pool.subscribe((state, previous) => {
    if (state.pool.instances !== previous.pool.instances || state.pool.hosts !== previous.pool.hosts) checkPool(state.pool);
  });
  return { dispose: unsubscribe };
}
