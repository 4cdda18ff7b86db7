import type { AddHostOutcome, PoolHost } from '../../api/generated/contract';
import { CommandRefused } from '../../platform';
import type { Session } from '../../session';

/** Covers the rest of the installation, and the page's reconnection. */
const RESTART_TIMEOUT_MS = 180_000;

/**
 * Returns the outcome of an upgrade in the web console. If the host is the one that serves the page, the request ends
 * without one, while the installation goes on. The pool then tells how it has ended.
 */
export async function outliveRestart(
  { pool }: Pick<Session, 'pool'>,
  pending: Promise<AddHostOutcome | null>,
  hostId: string,
  version: string,
): Promise<AddHostOutcome> {
  const outcome = await pending.catch((thrown: unknown) => {
    // A request that gets no response has this code.
    if (thrown instanceof CommandRefused && thrown.error.code === 'internal') return null;
    throw thrown;
  });
  if (outcome) return outcome;

  const machine = await new Promise<PoolHost | undefined>((resolve) => {
    const end = (host: PoolHost | undefined) => {
      clearTimeout(timer);
      unsubscribe();
      resolve(host);
    };
    const timer = setTimeout(end, RESTART_TIMEOUT_MS, undefined);
    const unsubscribe = pool.subscribe((state) => {
      const host = state.pool.hosts.get(hostId);
      if (state.live && host?.link.state === 'connected' && host.host?.agent_version === version) end(host);
    });
  });
  if (machine) return { outcome: 'added', machine };

  const message = `the host has not returned with version ${version}; see “journalctl -u host-runner” on it`;
  throw new CommandRefused({ error: { code: 'timed_out', message, details: {} }, machine: null, request_id: '' });
}
