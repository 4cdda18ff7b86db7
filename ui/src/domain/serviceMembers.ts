// The health of a service's members, and descriptions of service problems.

import type { ApiError, Instance, PoolHost, ServiceMember, ServiceState } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { type MessageLookup, describeError } from './errors';
import { phaseOf } from './lifecycle';
import type { Message } from './message';
import { findHostByAgentId } from './migration';
import { findInstance, type Pool } from './pool';
import { recentScalingEvents, listServices } from './services';
import { hostNameByAgentId } from './stacks';

/** A member's role or health within its service. `answers` means healthy and `silent` unhealthy. */
export type MemberStatus = 'primary' | 'standby' | 'answers' | 'starting' | 'installing' | 'at_rest' | 'silent';

/** Time allowed after a member's login prompt for the load balancer's health check to pass and reach the UI. */
const HEALTH_CHECK_GRACE_MS = 45_000;

function isInGracePeriod({ started_at: startedAt, boot_ms: bootMs }: Instance, { clock_ahead_s: clockAheadSeconds }: PoolHost, nowMs: number): boolean {
  if (startedAt === null || bootMs === null) return false;
  return nowMs + clockAheadSeconds * 1000 - (Date.parse(startedAt) + bootMs) < HEALTH_CHECK_GRACE_MS;
}

/** Returns a member's status. For an unhealthy member, the instance's state on its host supplies the reason. */
export function memberStatusOf(pool: Pool, member: ServiceMember, nowMs: number): MemberStatus {
  const { instance: id, answers, is_primary: isPrimary, requests_per_min: requests = 0 } = member;
  if (answers) return isPrimary === undefined ? 'answers' : isPrimary ? 'primary' : 'standby';
  const located = findInstance(pool, id);
  if (located?.host.link.state !== 'connected') return 'silent';
  const { instance } = located;
  const phase = phaseOf(instance);
  if (phase === 'stopped' || phase === 'failed') return 'at_rest';
  if (instance.state === 'running' && instance.first_boot?.has_ended === false) return 'installing';
  // A member that has received requests was healthy before, so it gets no grace period.
  if (phase === 'ready' && requests === 0 && isInGracePeriod(instance, located.host, nowMs)) return 'starting';
  return phase === 'creating' || phase === 'starting' || phase === 'booting' ? 'starting' : 'silent';
}

/** Whether a service has healthy members but all of them are standbys. */
export function lacksPrimary({ members }: ServiceState): boolean {
  const healthy = members.filter(({ answers }) => answers);
  return healthy.length > 0 && healthy.every(({ is_primary: isPrimary }) => isPrimary === false);
}

/** Whether a member is unhealthy without being in the process of starting or stopping. */
function isFailing(pool: Pool, member: ServiceMember, nowMs: number): boolean {
  const status = memberStatusOf(pool, member, nowMs);
  if (status !== 'silent' && status !== 'at_rest') return false;
  const state = findInstance(pool, member.instance)?.instance.state;
  // Members and instances are reported separately: a member unknown to its connected host is new or deleted.
  if (state === undefined) return findHostByAgentId(pool, member.machine)?.link.state !== 'connected';
  return state !== 'stopping' && state !== 'deleting';
}

/** The services that need attention: they report a problem or have too few healthy or starting members. */
export function degradedServices(pool: Pool, nowMs: number): readonly ServiceState[] {
  const isDegraded = (service: ServiceState) => {
    const { id, members, scale, problem } = service;
    if (problem) return true;
    const failing = members.filter((member) => isFailing(pool, member, nowMs)).length;
    const hasMemberInTransition = members.filter(({ answers }) => !answers).length > failing;
    if (lacksPrimary(service) && !hasMemberInTransition) return true;
    const desired = Math.max(scale.members_min, Math.min(recentScalingEvents(pool, id)[0]?.to ?? 1, scale.members_max));
    return failing > 0 && members.length - failing < desired;
  };
  return listServices(pool)
    .map(({ service }) => service)
    .filter(isDegraded);
}

/** Whether any member is unhealthy. Only then does a service's status depend on the current time. */
export function hasUnhealthyMember(pool: Pick<Pool, 'hosts'>): boolean {
  return listServices(pool).some(({ service }) => service.members.some(({ answers }) => !answers));
}

/** Whether a service can scale to zero. That requires a port to receive requests on, and interchangeable members. */
export function canScaleToZero({ port, keeps_data: isStateful, members }: ServiceState): boolean {
  return port !== undefined && isStateful !== true && members.every(({ is_primary: isPrimary }) => isPrimary === undefined);
}

/** The member that scaling in removes from a stateful service: the highest-numbered one. Undefined if it is missing. */
export function highestOrdinalMember({ name, scale, members }: ServiceState): ServiceMember | undefined {
  return members.find((member) => member.name === `${name}-${String(scale.members_max)}`);
}

/** Describes what deleting services does to their members, with one message each for stateful and stateless members. */
export function describeServiceDeletion(services: readonly ServiceState[]): readonly Message[] {
  const countMembers = (isStateful: boolean) =>
    services.filter((service) => (service.keeps_data === true) === isStateful).flatMap(({ members }) => members).length;
  const [stateful, stateless] = [countMembers(true), countMembers(false)];
  if (stateful + stateless === 0) return [{ key: 'stacks.delete.none' }];
  if (stateful === 0) return [{ key: 'services.delete.line', values: { count: stateless } }];
  const statelessMessages: readonly Message[] = stateless === 0 ? [] : [{ key: 'stacks.delete.lost', values: { count: stateless } }];
  return [{ key: 'stacks.delete.kept', values: { count: stateful } }, ...statelessMessages];
}

/** Describes an error's cause. For a failed health check it names the member, the check and the failure. */
export function describeErrorCause(error: ApiError, i18n: MessageLookup): string {
  const { details } = error;
  const cause = details['cause'] === undefined ? undefined : i18n.find(`services.check.${String(details['cause'])}`, details);
  return (cause && i18n.find('services.check.failed', { ...details, cause })) ?? describeError(error, i18n).cause;
}

/** Describes a service problem reported by the host `hostName`. */
export function describeServiceProblem(pool: Pick<Pool, 'hosts'>, problem: ApiError, hostName: string, i18n: I18n): string {
  const { code, details } = problem;
  if (code === 'port_taken') return i18n.t(details['why'] === 'ipv6' ? 'services.port_taken.ipv6' : 'services.port_taken', { host: hostName });
  if (details['why'] === 'unusable_certificate') return i18n.t('services.certificate.unusable', { host: hostName, why: String(details['reason']) });
  if (details['check'] !== undefined) return describeErrorCause(problem, i18n);
  // HAProxy errors are shown verbatim; the usual cause is a missing package.
  if (code === 'internal') return i18n.t('services.balancer', { host: hostName, why: problem.message });
  if (details['why'] === 'rent') return i18n.t('services.bursting.spent');
  if (details['name'] !== undefined) {
    const name = String(details['name']);
    if (details['why'] === 'member_at_rest') return i18n.t('stacks.problem.stopped', { name });
    if (details['why'] === 'first_boot') return i18n.t('stacks.problem.first_boot', { name });
    if (code === 'name_taken') return i18n.t('stacks.problem.name_taken', { name });
    if (code === 'may_run_elsewhere') return i18n.t('stacks.problem.unreachable', { name, host: hostNameByAgentId(pool, String(details['machine']), i18n) });
  }
  const { cause, details: technicalDetails } = describeError(problem, i18n);
  if (code === 'insufficient_memory' && technicalDetails !== undefined) return i18n.t('services.no_capacity');
  return i18n.t('services.trouble', { why: cause });
}
