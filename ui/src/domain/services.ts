import type { Image, PoolMachine, PoolUpkeep, ServiceChange, ServiceScale, ServiceState, Template } from '../api/generated/contract';
import type { Words } from '../i18n/useWords';
import type { Pool } from './pool';

/** How many members a service has. */
export const SERVICE_MEMBERS = { min: 1, max: 50 } as const;
/** How busy members are to be where their number follows that, in percent. */
export const SERVICE_CPU_PERCENT = 60;
/** How many requests a second each member may be asked to answer. */
export const SERVICE_REQUESTS_PER_S = { min: 1, max: 99_999 } as const;

/** How long nobody asks for a service until it sleeps, where nothing else is said. */
const SERVICE_SLEEPS_AFTER_S = 300;
/** How many minutes that may be. */
export const SERVICE_SLEEPS_MINUTES = { min: 1, max: 1440 } as const;

/** A service, and the machine that tells of it. */
export interface Served {
  readonly service: ServiceState;
  readonly machine: PoolMachine;
}

/** The pool's services. Linked machines all tell of the same ones; each is taken from the first that does, or from one that tells of a problem. */
export function servicesOf(pool: Pick<Pool, 'machines'>): readonly Served[] {
  const found = new Map<string, Served>();
  for (const machine of pool.machines.values()) {
    if (machine.link.state !== 'connected') continue;
    for (const service of machine.host?.services ?? []) {
      const told = found.get(service.id)?.service;
      if (!told || (service.problem && !told.problem)) found.set(service.id, { service, machine });
    }
  }
  return [...found.values()].sort((one, other) => one.service.name.localeCompare(other.service.name));
}

/** What a service has to do: how many requests a second, and how long its answers take to begin. Each machine counts what comes by way of it. */
export function loadOfService(pool: Pick<Pool, 'machines'>, id: string): { readonly perSecond: number; readonly responseMs: number | undefined } | undefined {
  const members = [...pool.machines.values()].flatMap(({ link, host }) =>
    link.state === 'connected' ? (host?.services ?? []).filter((service) => service.id === id).flatMap((service) => service.members) : [],
  );
  const counted = members.filter(({ requests_per_min: requests }) => requests !== undefined);
  if (counted.length === 0) return undefined;
  const perMinute = counted.reduce((sum, { requests_per_min: requests = 0 }) => sum + requests, 0);
  const timed = counted.filter(({ response_ms: ms }) => ms !== undefined);
  const requests = timed.reduce((sum, { requests_per_min: some = 0 }) => sum + some, 0);
  const waited = timed.reduce((sum, { requests_per_min: some = 0, response_ms: ms = 0 }) => sum + some * ms, 0);
  return { perSecond: perMinute / 60, responseMs: requests > 0 ? waited / requests : undefined };
}

/** How many requests a member gets in a minute, from all machines; undefined where nobody counts them. */
export function askedOf(pool: Pick<Pool, 'machines'>, id: string, member: string): number | undefined {
  const told = [...pool.machines.values()].flatMap(({ link, host }) =>
    link.state === 'connected' ? (host?.services ?? []).filter((service) => service.id === id).flatMap((service) => service.members) : [],
  );
  const counted = told.flatMap((one) => (one.instance === member ? (one.requests_per_min ?? []) : []));
  return counted.length === 0 ? undefined : counted.reduce((sum, requests) => sum + requests, 0);
}

/** The last times that a service got more or fewer members, the newest first. Only the machine tells it that sees to them. */
export function changesOf(pool: Pick<Pool, 'machines'>, id: string): readonly ServiceChange[] {
  const told = [...pool.machines.values()].flatMap(({ link, host }) =>
    link.state === 'connected' ? (host?.services ?? []).filter((service) => service.id === id).flatMap(({ changes }) => changes ?? []) : [],
  );
  const all = [...new Map(told.map((change) => [change.at, change])).values()];
  return all.sort((one, other) => Date.parse(other.at) - Date.parse(one.at)).slice(0, 3);
}

/** Why a service got another number of members, with what was measured then, behind `lead`: the time, or its name. */
export function changeText(lead: string, { from, to, why, cpu_percent: cpu, requests_per_s: requests }: ServiceChange, words: Words): string {
  const reason = words.t(`services.why.${why}`, {
    load: requests === undefined ? words.t('services.load.cpu', { percent: cpu ?? 0 }) : words.t('services.load.requests', { rate: requests }),
  });
  return words.t('services.change', { at: lead, from, count: to, reason });
}

/** After how long one that may sleep does so, in seconds. */
export function sleepsAfterS({ sleeps_after_s: after }: Pick<ServiceScale, 'sleeps_after_s'>): number {
  return after ?? SERVICE_SLEEPS_AFTER_S;
}

/** Whether a service has no member, as nobody asks for it. */
export function isAsleep({ scale, members, waiting = 0 }: ServiceState): boolean {
  return scale.members_min === 0 && members.length === 0 && waiting === 0;
}

/** How many members there are of a service while it does not sleep, and as many as somebody has set. */
export function membersSet({ members_min: min, members_max: max }: Pick<ServiceScale, 'members_min' | 'members_max'>): number {
  return min === 0 ? max : min;
}

/** The machines that answer for a service: those that tell of it. */
export function machinesOf(pool: Pick<Pool, 'machines'>, id: string): readonly PoolMachine[] {
  return [...pool.machines.values()].filter(
    (machine) => machine.link.state === 'connected' && machine.host?.services?.some((service) => service.id === id),
  );
}

/** Where the machines stand, as far as somebody has said so. */
export function sitesOf(pool: Pick<Pool, 'machines'>): ReadonlySet<string> {
  return new Set([...pool.machines.values()].flatMap(({ host }) => host?.pool?.site ?? []));
}

/** What members can start from, by name: what a machine holds, and what it fetches. */
export function memberImages(machines: Iterable<PoolMachine>, templates: readonly Template[]): readonly Pick<Image, 'name' | 'title' | 'memory_min_mib'>[] {
  const found = new Map<string, Pick<Image, 'name' | 'title' | 'memory_min_mib'>>();
  for (const { catalogue } of templates) if (catalogue) found.set(catalogue.name, catalogue);
  for (const { images } of machines) {
    for (const image of images) if (!image.is_installer) found.set(image.name, image);
  }
  return [...found.values()].sort((one, other) => one.title.localeCompare(other.title));
}

/** Reads a whole number within its bounds; undefined where it is none. */
export function wholeNumber(text: string, min: number, max: number): number | undefined {
  const number = /^\d{1,5}$/.test(text.trim()) ? Number(text.trim()) : NaN;
  return number >= min && number <= max ? number : undefined;
}

/** What the pool does by itself, as the machine says that has heard of it last: one that was away may not know it yet. */
export function upkeepOf(pool: Pick<Pool, 'machines'>): PoolUpkeep | undefined {
  const told = [...pool.machines.values()].flatMap(({ host }) => host?.pool?.upkeep ?? []);
  return told.reduce<PoolUpkeep | undefined>((last, one) => (last && last.generation >= one.generation ? last : one), undefined);
}

/**
 * The machine that is told of a new service, which decides where it can live: one that is linked with none has it alone. So it is a linked one
 * where that can have the members' image, also where the example is on a laptop.
 */
export function homeOfService(machines: Iterable<PoolMachine>, from: PoolMachine, image: string): PoolMachine {
  const isFit = ({ host, link, images, fetches }: PoolMachine) =>
    host?.links !== undefined && link.state === 'connected' && (fetches.includes(image) || images.some(({ name }) => name === image));
  return from.host?.links ? from : ([...machines].find(isFit) ?? from);
}
