// The pool's domain, and the names under it.

import type { DnsSettings, DomainSettings, DomainStatus, InstanceSpec, NameStatus } from '../api/generated/contract';
import { findInstance, type Pool } from './pool';

/** Stands for the domain as the target of a gateway's port. */
export const POOL_DOMAIN_ID = '00000000-0000-0000-0000-000000000001';

export const DEFAULT_DOMAIN: DomainSettings = { name: 'millpond.internal', dns: null, port: 443, lan_networks: [] };

export const DEFAULT_DNS: DnsSettings = {
  provider: 'cloudflare',
  key_id: '',
  secret: '',
  server: '',
  algorithm: 'hmac-sha256',
  propagation_s: 60,
  sets_address: true,
  directory: null,
  directory_ca: null,
};

/** SSH, its usual substitute in containers, and DNS. */
const NON_WEB_PORTS: readonly number[] = [22, 2222, 53];
const TLS_PORTS: readonly number[] = [443, 8443, 9443];
const LABEL_LENGTH_MAX = 63;

/** Lists the forwarded guest ports that may serve pages, plain HTTP first. */
export function listWebPorts({ ports }: InstanceSpec): number[] {
  const candidates = ports.map(({ guest }) => guest).filter((port) => !NON_WEB_PORTS.includes(port));
  return candidates.sort((a, b) => Number(isTlsPort(a)) - Number(isTlsPort(b)) || a - b);
}

export function isTlsPort(port: number): boolean {
  return TLS_PORTS.includes(port);
}

/** Lists the names of an instance or a service, or of the web console if `id` is undefined. */
export function namesOf(domain: DomainStatus | undefined, id: string | undefined): NameStatus[] {
  return (domain?.names ?? []).filter(({ target }) => ('id' in target ? target.id === id : target.kind === 'web_console' && id === undefined));
}

export function audienceOfName({ is_public: isPublic }: NameStatus): 'internet' | 'lan' {
  return isPublic ? 'internet' : 'lan';
}

/** Whether a name can be published. That of a deleted instance can be taken over. */
export function isNameFree(domain: DomainStatus, pool: Pool, label: string): boolean {
  const target = domain.names.find(({ name }) => name === label)?.target;
  const seesAll = [...pool.hosts.values()].every(({ link }) => link.state === 'connected');

  return target === undefined || (target.kind === 'instance' && seesAll && findInstance(pool, target.id) === undefined);
}

export function isLabel(text: string): boolean {
  return text.length <= LABEL_LENGTH_MAX && /^[a-z0-9]([a-z0-9-]*[a-z0-9])?$/.test(text);
}

/** Derives the part before the domain from an instance's or a service's name. */
export function toLabel(name: string): string {
  return (name.toLowerCase().match(/[a-z0-9]+/g) ?? []).join('-');
}

export function urlOf({ name, port }: DomainSettings, label: string): string {
  return `https://${label}.${name}${port === DEFAULT_DOMAIN.port ? '' : `:${String(port)}`}`;
}
