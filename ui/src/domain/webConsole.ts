// Facts about the web console that several features need.

import type { PoolHost, Quota } from '../api/generated/contract';

/** ID of the web console's certificate. That of a service has the service's ID. */
export const WEB_CONSOLE_CERTIFICATE = '00000000-0000-0000-0000-000000000000';

/** Nobody approves the users that an identity provider or a directory brings, so they start with a limit. */
export const NEW_USER_QUOTA: Quota = { instances: 2, memory_mib: 4096 };

/** Returns the host to ask for what all hosts share: preferably one on the cluster network. */
export function findRecordHost(hosts: ReadonlyMap<string, PoolHost>): PoolHost | undefined {
  const rank = ({ host, address }: PoolHost) => (host?.links ? 0 : 2) + Number(address.kind === 'local');
  const connected = [...hosts.values()].filter(({ link, host }) => link.state === 'connected' && !host?.door);
  return connected.toSorted((a, b) => rank(a) - rank(b))[0];
}

// Browsers also name those that they descend from, so the order matters.
const BROWSERS = { Edge: /Edg/, Firefox: /Firefox|FxiOS/, Chrome: /Chrome|CriOS/, Safari: /Safari/ };
const SYSTEMS = { Android: /Android/, iOS: /iPhone|iPad/, ChromeOS: /CrOS/, Windows: /Windows/, macOS: /Macintosh/, Linux: /Linux/ };

/** Shortens a `User-Agent` to the browser and the operating system. */
export function describeUserAgent(userAgent: string): string {
  const names = [BROWSERS, SYSTEMS].flatMap((table) => Object.entries(table).find(([, pattern]) => pattern.test(userAgent))?.[0] ?? []);
  return names.join(', ') || userAgent;
}

/** Returns whether a text is an IPv4 address in dotted decimal, or an IPv6 address. */
export function isIpAddress(text: string): boolean {
  try {
    // A URL normalizes other notations of IPv4, which the agent does not read.
    return text.includes(':') ? new URL(`http://[${text}]`).port === '' : /^[\d.]+$/.test(text) && new URL(`http://${text}`).hostname === text;
  } catch {
    return false;
  }
}
