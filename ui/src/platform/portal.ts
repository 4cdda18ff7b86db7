// The client of `/api/portal`, which is all that a user who is not an administrator can reach.

import type { ConsoleLogin, Instance, LabAction, PortalAction, PortalImage, PortalInstance, PortalOverview, StudentLab } from '../api/generated/contract';
import { uuidV7 } from '../domain/uuid';
import { createAccountClient } from './account';
import { requestJson, signOut } from './browserSession';
import { openSocket, setFullscreen } from './http';
import type { Platform } from './platform';

/** The portal's backend. A failed request throws `CommandRefused`. */
export interface PortalClient extends Pick<Platform, 'account' | 'openStream' | 'setFullscreen'> {
  overview(): Promise<PortalOverview>;
  /** Resolves to `null` unless the user's class has a lab. */
  lab(): Promise<StudentLab | null>;
  actOnLab(action: LabAction): Promise<unknown>;
  images(): Promise<PortalImage[]>;
  create(id: string, instance: PortalInstance): Promise<Instance>;
  delete(instance: string): Promise<unknown>;
  /** Resolves to the changed instance, or to its replacement after a reinstall. */
  act(instance: string, action: PortalAction): Promise<Instance>;
  /** Resolves to `null` until the instance's first start has set a password. */
  consoleLogin(instance: string): Promise<ConsoleLogin | null>;
  signOut(): Promise<void>;
}

/** Creates the client for a browser whose portal session has `token`. */
export function createPortalClient(token: string): PortalClient {
  const request = <Result>(path: string, body?: object) => requestJson<Result>(token, `/api/portal/${path}`, uuidV7(), body);
  return {
    overview: () => request('overview'),
    account: createAccountClient(token),
    lab: () => request('lab'),
    actOnLab: (action) => request('lab/actions', action),
    images: () => request('images'),
    create: (id, instance) => request(`instances/${id}`, instance),
    delete: (instance) => request(`instances/${instance}/delete`, {}),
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
