// Stacks (groups of services deployed together): choosing hosts, describing placement, and listing roles.

import type { ApiError, InstanceSpec, PlannedMember, PoolHost, RoleState, StackPlan, StackTemplate } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { describeError } from './errors';
import { formatList } from './format';
import { joinStateOf } from './clusterNetwork';
import type { Message } from './message';
import { findHostByAgentId } from './migration';
import { createHostNamer, splitNameSuffix } from './displayNames';
import type { Pool } from './pool';
import { type ReportedService, listServices } from './services';
import type { DropTarget } from './placement';

type PoolHosts = Pick<Pool, 'hosts'>;

/** A stack template's title, falling back to its name. */
export function stackTitle({ title, name }: StackTemplate): string {
  return title ?? name;
}

/** Describes a stack's minimum size: "5 instances · 3.5 GiB". */
export function describeStackSize({ roles }: StackTemplate): Message {
  const count = roles.reduce((sum, { members }) => sum + members, 0);
  const memory = roles.reduce((sum, { members, memory_mib: memberMib }) => sum + members * memberMib, 0);
  const canGrow = roles.some(({ members, members_if_room: maxMembers = 0 }) => maxMembers > members);
  return { key: canGrow ? 'stacks.size.least' : 'stacks.size', values: { count, memory } };
}

/**
 * Hosts that can run a stack together: the entire cluster network, or one standalone host. Any host in the group can
 * receive the request.
 */
export type HostGroup = readonly [PoolHost, ...PoolHost[]];

/**
 * Groups the connected hosts, most suitable first: the cluster network, then standalone hosts by free memory. Hosts
 * without instance addresses rank lower, as does this computer, which may be disconnected at any time.
 */
export function listHostGroups({ hosts }: PoolHosts): readonly HostGroup[] {
  const rank = (host: PoolHost) => (joinStateOf(host) === 'no_addresses' ? 2 : 0) + (host.address.kind === 'local' ? 1 : 0);
  const freeMemory = ({ usage }: PoolHost) => usage?.memory_free_mib ?? 0;
  const connected = [...hosts.values()].filter(({ link }) => link.state === 'connected');
  const [first, ...others] = connected.filter((host) => joinStateOf(host) === 'linked');
  const standalone = connected.filter((host) => joinStateOf(host) !== 'linked').sort((a, b) => rank(a) - rank(b) || freeMemory(b) - freeMemory(a));
  return [...(first ? [[first, ...others] as const] : []), ...standalone.map((host) => [host] as const)];
}

/** A host's response to a dry run of a new stack. */
export type StackPreviewResult =
  | { readonly kind: 'fits'; readonly plan: StackPlan }
  | { readonly kind: 'refused'; readonly error: ApiError; readonly requestId: string };

/** The previews received so far for a new stack, and the host chosen from them. */
export interface StackPlacement {
  /** By host id. All hosts in a group share one preview. */
  readonly previews: ReadonlyMap<string, StackPreviewResult>;
  /** The host for automatic placement: null if all have refused, undefined until that is decided. */
  readonly best: string | null | undefined;
  /** The highest-ranked host. Its refusal is the one shown if all refuse. */
  readonly first: string | undefined;
}

/** Chooses the highest-ranked group that has not refused. A slow host never delays one that ranks higher. */
export function chooseStackPlacement(groups: readonly HostGroup[], previews: ReadonlyMap<string, StackPreviewResult>): StackPlacement {
  const candidate = groups.find(([{ id }]) => previews.get(id)?.kind !== 'refused')?.[0].id;
  return { previews, best: candidate === undefined ? null : previews.has(candidate) ? candidate : undefined, first: groups[0]?.[0].id };
}

/** The host whose preview applies when a stack is dragged over `target`. */
export function previewHostFor({ best, first }: StackPlacement, target: DropTarget): string | undefined {
  if (target.kind === 'machine') return target.id;
  return best === null ? first : best;
}

/**
 * Tags a refusal that names a member, so that it gets the stack-specific message: it concerns the entire stack and
 * every host in the group.
 */
export function asStackError(error: ApiError): ApiError {
  return error.details['name'] === undefined ? error : { ...error, details: { why: 'stack', ...error.details } };
}

/** A refusal short enough for the caption beneath a host. */
export function describeRefusalBriefly({ code, details }: ApiError): Message {
  if (code === 'no_network') return { key: 'stacks.brief.no_network' };
  const { name } = details;
  const isCapacityError = code === 'insufficient_memory' || code === 'insufficient_disk';
  return isCapacityError && name !== undefined ? { key: 'stacks.brief.no_capacity', values: { name: String(name) } } : { key: 'stacks.brief.refused' };
}

/** A member's name without the stack prefix: `db-1` for `shop-db-1`. */
export function shortMemberName(stack: string, member: string): string {
  return member.startsWith(`${stack}-`) ? member.slice(stack.length + 1) : member;
}

/**
 * Splits an instance's label into a prefix that may be truncated and a suffix that stays visible. For a stack member,
 * whose group is its stack, the suffix is the role and number. A note is the prefix, followed by the end of the
 * instance name if the note is not unique.
 */
export function splitBlockLabel(spec: InstanceSpec, label: string): readonly [string, string] {
  if (spec.note !== undefined && label !== spec.name) return [spec.note, label === spec.note ? '' : (/-[^-]{1,8}$/.exec(spec.name)?.[0] ?? ` ${spec.name}`)];
  const stack = spec.placement?.service === undefined ? null : spec.placement.group;
  const hasRoleSuffix = stack !== null && label.startsWith(`${stack}-`) && shortMemberName(stack, label).includes('-');
  return hasRoleSuffix ? [stack, label.slice(stack.length)] : splitNameSuffix(label);
}

/** The part of a stack that is placed on one host. */
export interface HostShare {
  /** The host's agent id. */
  readonly host: string;
  readonly members: readonly PlannedMember[];
  readonly memoryMib: number;
}

/** The members planned for a host, with their short names. */
export function membersOnHost({ name: stack, members }: StackPlan, agentId: string | undefined): readonly PlannedMember[] {
  return members.filter(({ machine: host }) => host === agentId).map((member) => ({ ...member, name: shortMemberName(stack, member.name) }));
}

/** Lists members, counting those that share a role: "master-1 and 4 × worker". */
export function describeMembers(members: readonly PlannedMember[], i18n: Pick<I18n, 't' | 'locale'>): string {
  const describeRole = (role: string) => {
    const names = members.filter((member) => member.role === role).map(({ name }) => name);
    return names.length > 1 ? i18n.t('stacks.several', { count: names.length, role }) : names;
  };
  return formatList([...new Set(members.map(({ role }) => role))].flatMap(describeRole), i18n.locale);
}

export function groupPlanByHost(plan: StackPlan): readonly HostShare[] {
  return [...new Set(plan.members.map(({ machine: host }) => host))].map((agentId) => {
    const members = membersOnHost(plan, agentId);
    return { host: agentId, members, memoryMib: members.reduce((sum, member) => sum + member.memory_mib, 0) };
  });
}

/**
 * Resolves an agent id to a host name. For a host that has not been added to this app, uses the name that its peers
 * report.
 */
export function hostNameByAgentId(pool: PoolHosts, agentId: string, i18n: Pick<I18n, 't'>): string {
  const host = findHostByAgentId(pool, agentId);
  if (host) return createHostNamer(i18n).within(host);
  const peers = [...pool.hosts.values()].flatMap((candidate) => candidate.host?.links?.machines ?? []);
  return peers.find((peer) => peer.machine === agentId)?.name ?? i18n.t('stacks.host.other');
}

/** Describes a preview in full, for users who cannot see the map. */
export function describeStackPreview(pool: PoolHosts, preview: StackPreviewResult, i18n: I18n): string {
  if (preview.kind === 'refused') {
    const { cause, remedy } = describeError(preview.error, i18n);
    return i18n.join(cause, remedy);
  }
  const describeShare = ({ host: agentId, members }: HostShare) =>
    i18n.t('stacks.share', { host: hostNameByAgentId(pool, agentId, i18n), names: describeMembers(members, i18n) });
  return i18n.join(...groupPlanByHost(preview.plan).map(describeShare));
}

/** A service and its role in a stack. */
export interface RoleService extends ReportedService {
  readonly role: RoleState;
}

/** A stack deployed in the pool. */
export interface Stack {
  readonly name: string;
  /** In dependency order. */
  readonly roles: readonly [RoleService, ...RoleService[]];
}

/** The pool's stacks. Hosts outside the cluster network are independent, so two stacks can share a name. */
export function listStacks(pool: PoolHosts): readonly Stack[] {
  const rolesByStack = new Map<string, [RoleService, ...RoleService[]]>();
  for (const reported of listServices(pool)) {
    const { role } = reported.service;
    if (!role) continue;
    const key = joinStateOf(reported.host) === 'linked' ? role.stack : `${role.stack} ${reported.host.id}`;
    const siblings = rolesByStack.get(key);
    if (siblings) siblings.push({ ...reported, role });
    else rolesByStack.set(key, [{ ...reported, role }]);
  }
  return [...rolesByStack.values()].map((roles) => {
    const depths = dependencyDepths(roles.map(({ role }) => role));
    roles.sort((a, b) => (depths.get(a.role.name) ?? 0) - (depths.get(b.role.name) ?? 0));
    return { name: roles[0].role.stack, roles };
  });
}

/**
 * The length of each role's longest dependency chain. One pass per role is enough to converge, and guarantees
 * termination if there is a cycle.
 */
function dependencyDepths(roles: readonly RoleState[]): ReadonlyMap<string, number> {
  const relax = (depths: ReadonlyMap<string, number>) =>
    new Map(roles.map(({ name, after }) => [name, Math.max(0, ...after.map((dependency) => (depths.get(dependency) ?? 0) + 1))]));
  return roles.reduce<ReadonlyMap<string, number>>(relax, new Map());
}

/** Finds the stack that a service belongs to. */
export function findStackByService(pool: PoolHosts, serviceId: string): Stack | undefined {
  return listStacks(pool).find(({ roles }) => roles.some((entry) => entry.service.id === serviceId));
}

/**
 * Whether a role's member count can be changed. Dependent roles were configured with its member list and would not
 * learn of a change.
 */
export function canResizeRole({ roles }: Stack, { role, service: { scale } }: RoleService): boolean {
  return scale.members_min === scale.members_max && !roles.some((other) => other.role.after.includes(role.name));
}

/** Briefly describes a role's status. */
export function describeRoleStatus({ role, service: { members, scale } }: RoleService, locale: string): Message {
  if (role.waits_for.length > 0) return { key: 'stacks.role.waits', values: { roles: formatList(role.waits_for, locale) } };
  if (members.length === 0) return { key: 'stacks.role.starting' };
  const healthyCount = members.filter(({ answers }) => answers).length;
  return { key: 'stacks.role.healthy', values: { healthy: healthyCount, count: Math.max(members.length, scale.members_min) } };
}

/** How to log in to a role's service. */
export interface RoleLogin {
  readonly user: string;
  /** The name of the role's secret that holds this user's password. */
  readonly secret: string;
  readonly command: (address: string, port: number) => string;
}

/** The default port of `psql`. */
const POSTGRES_PORT = 5432;

const POSTGRES_LOGIN: RoleLogin = {
  user: 'postgres',
  secret: 'password',
  command: (address, port) => `psql -U postgres -h ${address}${port === POSTGRES_PORT ? '' : ` -p ${String(port)}`}`,
};

/**
 * The login for a role of a built-in template. A stack does not record its template, so this relies on the default
 * stack name: the template's name and an optional number.
 */
export function roleLogin({ stack, name }: Pick<RoleState, 'stack' | 'name'>): RoleLogin | undefined {
  return /^postgresql\d*$/.test(stack) && name === 'db' ? POSTGRES_LOGIN : undefined;
}
