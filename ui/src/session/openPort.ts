// Opens an instance's pages in the user's browser.

import type { Session } from '.';
import { listWebPorts, namesOf } from '../domain/names';
import { findInstance } from '../domain/pool';
import { listPortRows, type PortRow } from '../domain/portRows';
import { findRecordHost } from '../domain/webConsole';
import { showCommandError } from './instances';

/** Long enough for the user to pass the address on to others. */
const ADDRESS_TOAST_MS = 30_000;

export async function openUrl({ platform, toasts }: Session, url: string): Promise<void> {
  await platform.openInBrowser(url).catch((thrown: unknown) => showCommandError(toasts, thrown));
}

/** Opens an active port forward. The desktop app does so through a tunnel, whichever host the port is on. */
export async function openPort(session: Session, instance: string, { guest, address, via }: PortRow & { address: string }): Promise<void> {
  const { platform, toasts } = session;
  if (platform.isRemote === true) return openUrl(session, address);

  try {
    const tunnel = await platform.call('port_tunnel_open', { instance, guest });
    await platform.openInBrowser(tunnel.address);
    // The browser shows the address of this app's tunnel, which other clients cannot use.
    if (via !== 'loopback') {
      toasts.getState().show({ kind: 'said', message: { key: 'instance.port.others', values: { address } } }, { durationMs: ADDRESS_TOAST_MS });
    }
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}

/** Opens an app under its name, or else at its first web port. With neither, shows where to get one. */
export async function openApp(session: Session, id: string): Promise<void> {
  const { pool } = session.pool.getState();
  const found = findInstance(pool, id);
  if (!found) return;

  const host = findRecordHost(pool.hosts)?.id ?? found.host.id;
  const domain = await session.platform.call('get_domain', { host }).catch(() => undefined);
  const [name] = namesOf(domain, id);
  if (name) return openUrl(session, name.url);

  const [port] = listWebPorts(found.instance.spec);
  const row = listPortRows(pool, found.host, found.instance).find(({ guest, transport }) => guest === port && transport === 'tcp');
  const isOutOfReach = session.platform.isRemote === true && row?.via === 'loopback';
  if (row?.address !== undefined && !isOutOfReach) return openPort(session, id, { ...row, address: row.address });

  session.view.getState().navigate({ page: 'instance', id, tab: 'network' });
}
