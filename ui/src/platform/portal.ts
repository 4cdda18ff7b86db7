// The client of `/api/portal`, which is all that a user who is not an administrator can reach.

import type { ConsoleLogin, Instance, PortalAction, PortalOverview } from '../api/generated/contract';
import { uuidV7 } from '../domain/uuid';
import { signOut } from './browserSession';
import { openSocket, requestJson, setFullscreen } from './http';
import type { Platform } from './platform';

/** The portal's backend. A failed request throws `CommandRefused`. */
export interface PortalClient extends Pick<Platform, 'openStream' | 'setFullscreen'> {
  overview(): Promise<PortalOverview>;
  /** Resolves to the changed instance, or to its replacement after a reinstall. */
  act(instance: string, action: PortalAction): Promise<Instance>;
  /** Resolves to `null` until the instance's first start has set a password. */
  consoleLogin(instance: string): Promise<ConsoleLogin | null>;
  signOut(): Promise<void>;
}

/** Creates the client for a browser whose portal session has `token`. */
export function createPortalClient(token: string): PortalClient {
  const request = <Result>(path: string, body?: PortalAction) => requestJson<Result>(token, `/api/portal/${path}`, uuidV7(), body);
  return {
    overview: () => request('overview'),
    act: (instance, action) => request(`instances/${instance}/actions`, action),
    consoleLogin: (instance) => request(`instances/${instance}/console-login`),
    openStream: (target, _host, listener) => {
      if (target.kind === 'shell') throw new Error('the portal has no host shells');
      return openSocket(token, `/api/portal/instances/${target.instance}/${target.kind}`, listener);
    },
    setFullscreen,
    signOut: () => signOut(token, '/api/portal/logout'),
  };
}
