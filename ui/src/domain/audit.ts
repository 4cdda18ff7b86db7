import type { AuditAction, AuditEntry, PoolHost, PoolMember } from '../api/generated/contract';
import type { Message } from './message';
import type { Pool } from './pool';

/** Actions that have one message with a name and one without: a host logs no name for an object that it does not know. */
const ACTIONS_WITH_NAMED_VARIANT = [
  'service_set',
  'service_scale',
  'service_end',
  'stack_set',
  'stack_end',
  'token_revoke',
  'user_remove',
  'user_secret',
  'backups_restore',
  'deleted_remove',
  'instance_give_up',
] as const satisfies readonly AuditAction[];

/** Describes an audit log entry. `fallbackName` is used if the host did not log the instance's name. */
export function describeAuditEntry({ action, subject }: Pick<AuditEntry, 'action' | 'subject'>, fallbackName: string): Message {
  const namedAction = ACTIONS_WITH_NAMED_VARIANT.find((candidate) => candidate === action);
  if (namedAction && subject !== null) return { key: `audit.${namedAction}.named`, values: { subject } };
  return { key: `audit.${action}`, values: { subject: subject ?? fallbackName } };
}

/**
 * Splits a host's wording for a pool user, `pool user NAME` or `pool user NAME (via LOGIN)`, and ignores what each
 * agent that passed the request on has added. Returns undefined for any other login.
 */
export function parsePoolUserLogin(login: string): { readonly name: string; readonly via: string | undefined } | undefined {
  const [, name, via] = /^pool user ([^\s@]+)(?: \(via ([^)]+)\))?/.exec(login) ?? [];
  return name === undefined ? undefined : { name, via };
}

/** A host whose audit log can be chosen. */
export interface AuditSource {
  readonly id: string;
  readonly name: string;
  /** Undefined for a host that has been removed. */
  readonly host: PoolHost | undefined;
  /** By this ID the pool keeps its copy. Undefined if the app has never reached the host. */
  readonly agentId: string | undefined;
  readonly isConnected: boolean;
}

/** Lists the pool's hosts, and then the removed ones among `members`. */
export function listAuditSources(pool: Pick<Pool, 'order' | 'hosts'>, members: readonly PoolMember[]): readonly AuditSource[] {
  const hosts = pool.order.flatMap((id) => pool.hosts.get(id) ?? []);
  const present = hosts.map((host) => ({
    id: host.id,
    name: host.name,
    host,
    agentId: host.address.kind === 'member' ? host.address.id : host.host?.id,
    isConnected: host.link.state === 'connected',
  }));

  const removed = members.filter(({ machine, left }) => left && present.every(({ agentId }) => agentId !== machine));
  return [...present, ...removed.map(({ machine, name }) => ({ id: machine, name, host: undefined, agentId: machine, isConnected: false }))];
}
