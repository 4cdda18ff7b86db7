// The API of the waiting PC that has served this page. There is no pool yet, so the browser talks to the PC itself.

import type { ApiError, ConsoleInvitation, HostInstallation, WaitingHostDetails } from '../api/generated/contract';
import { CommandRefused } from './platform';

/** A PC that restarts closes no connection. */
const POLL_TIMEOUT_MS = 5000;
const REQUEST_TIMEOUT_MS = 120_000;

/** Each method rejects with `CommandRefused`. */
export interface WaitingPcClient {
  details(): Promise<WaitingHostDetails>;
  /** Resolves once the PC has stopped loading its NIC. The other tests go on. */
  check(): Promise<void>;
  install(installation: HostInstallation): Promise<void>;
  startPool(): Promise<ConsoleInvitation>;
  /** After this, the PC no longer answers. */
  finish(): Promise<void>;
}

export function createWaitingPcClient(words: string): WaitingPcClient {
  // A header takes only Latin letters, and the PC names the position of any word that it does not know.
  const authorization = `Bearer ${words
    .normalize('NFKC')
    .replace(/\P{L}+/gu, '-')
    .replace(/[^a-z-]/gi, 'q')}`;
  const refusal = (error: ApiError) => new CommandRefused({ error, machine: null, request_id: '' });

  const send = async (path: string, method: 'GET' | 'POST', body?: object) => {
    const signal = AbortSignal.timeout(method === 'GET' ? POLL_TIMEOUT_MS : REQUEST_TIMEOUT_MS);
    const response = await fetch(`/api/${path}`, { method, headers: { authorization }, signal, ...(body && { body: JSON.stringify(body) }) }).catch(() => {
      throw refusal({ code: 'onboarding_failed', message: 'the PC does not answer', details: { why: 'unreachable' } });
    });
    if (!response.ok) throw refusal((await response.json()) as ApiError);
    return response;
  };

  return {
    details: async () => (await (await send('details', 'GET')).json()) as WaitingHostDetails,
    // A NIC that fails under the load breaks the connection, which is for the report to say.
    check: async () => (await send('check', 'POST')).body?.pipeTo(new WritableStream()).catch(() => undefined),
    install: async (installation) => {
      await send('install', 'POST', { installation, now: new Date().toISOString() });
    },
    startPool: async () => (await (await send('start-pool', 'POST')).json()) as ConsoleInvitation,
    finish: async () => {
      await send('finish', 'POST');
    },
  };
}
