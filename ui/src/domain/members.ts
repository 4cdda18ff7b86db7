import type { ApiError, ServiceMember, ServiceState } from '../api/generated/contract';
import type { Words } from '../i18n/useWords';
import { errorWords } from './errors';
import { phaseOf } from './lifecycle';
import type { Message } from './message';
import { findInstance, type Pool } from './pool';
import { nameOfHost } from './stacks';

/** How a member is to its service. */
export type MemberStanding = 'primary' | 'standby' | 'answers' | 'starting' | 'installing' | 'at_rest' | 'silent';

/** What a member does; where it does not answer, what its own machine knows of why. */
export function standingOfMember(pool: Pool, { instance: id, answers, is_primary: isPrimary }: ServiceMember): MemberStanding {
  if (answers) return isPrimary === undefined ? 'answers' : isPrimary ? 'primary' : 'standby';
  const found = findInstance(pool, id);
  if (found?.machine.link.state !== 'connected') return 'silent';
  const { instance } = found;
  const phase = phaseOf(instance);
  if (phase === 'stopped' || phase === 'failed') return 'at_rest';
  if (instance.state === 'running' && instance.first_boot?.has_ended === false) return 'installing';
  return phase === 'creating' || phase === 'starting' || phase === 'booting' ? 'starting' : 'silent';
}

/** Whether members answer, and none of them takes the work that only a primary does. */
export function lacksPrimary({ members }: ServiceState): boolean {
  const answering = members.filter(({ answers }) => answers);
  return answering.length > 0 && answering.every(({ is_primary: isPrimary }) => isPrimary === false);
}

/** Whether a service may have no member while nobody asks: it takes a port to be asked at, and members that are all alike. */
export function canSleep({ port, keeps_data: keepsData, members }: ServiceState): boolean {
  return port !== undefined && keepsData !== true && members.every(({ is_primary: isPrimary }) => isPrimary === undefined);
}

/** The member that goes where those that keep data are to be one less: the one with the last number. Undefined where that one is missing. */
export function lastMember({ name, scale, members }: ServiceState): ServiceMember | undefined {
  return members.find((member) => member.name === `${name}-${String(scale.members_max)}`);
}

/** What becomes of the members of services that end: a sentence for those that keep data, and one for those that do not. */
export function endTexts(services: readonly ServiceState[]): readonly Message[] {
  const countOf = (keeps: boolean) => services.filter((service) => (service.keeps_data === true) === keeps).flatMap(({ members }) => members).length;
  const [kept, lost] = [countOf(true), countOf(false)];
  if (kept + lost === 0) return [{ key: 'stacks.end.none' }];
  if (kept === 0) return [{ key: 'services.end.line', values: { count: lost } }];
  const others: readonly Message[] = lost === 0 ? [] : [{ key: 'stacks.end.lost', values: { count: lost } }];
  return [{ key: 'stacks.end.kept', values: { count: kept } }, ...others];
}

/** What is wrong with a service, as the machine says that tells of it. */
export function troubleText(pool: Pick<Pool, 'machines'>, problem: ApiError, machine: string, words: Words): string {
  const { code, details } = problem;
  if (code === 'port_taken') return words.t('services.port_taken', { machine });
  // What stands in HAProxy's way is told as it is: most often its package is missing.
  if (code === 'internal') return words.t('services.balancer', { machine, why: problem.message });
  if (details['why'] === 'rent') return words.t('services.rent.spent');
  if (details['name'] !== undefined) {
    const name = String(details['name']);
    if (details['why'] === 'member_at_rest') return words.t('stacks.problem.at_rest', { name });
    if (details['why'] === 'first_boot') return words.t('stacks.problem.first_boot', { name });
    if (code === 'name_taken') return words.t('stacks.problem.name_taken', { name });
    if (code === 'may_run_elsewhere') return words.t('stacks.problem.unheard', { name, machine: nameOfHost(pool, String(details['machine']), words) });
  }
  const { cause, details: untold } = errorWords(problem, words);
  if (code === 'insufficient_memory' && untold !== undefined) return words.t('services.no_room');
  return words.t('services.trouble', { why: cause });
}
