// Users, the instances that they own, their classes and their personal links.

import type { Instance, PoolHost, QuotaUsage, User, UserSpec } from '../api/generated/contract';
import { totalDiskMib } from './limits';
import type { Pool } from './pool';

export interface OwnedInstance {
  readonly host: PoolHost;
  readonly instance: Instance;
}

/** A user and their instances. */
export interface Account {
  readonly user: User;
  readonly owned: readonly OwnedInstance[];
}

/** The users who name the same class. */
export interface SchoolClass {
  readonly name: string;
  readonly members: readonly Account[];
}

export function userLabel({ spec }: User): string {
  return spec.display_name || spec.name;
}

/** Pairs each user with the instances of their group, and orders them by name as the locale does. */
export function listAccounts(users: readonly User[], pool: Pick<Pool, 'hosts' | 'instances'>, locale: string): readonly Account[] {
  const ownedByGroup = new Map(users.map(({ group }): [string, OwnedInstance[]] => [group, []]));
  for (const host of pool.hosts.values()) {
    for (const instance of pool.instances.get(host.id) ?? []) {
      if (instance.left_of === undefined) ownedByGroup.get(instance.spec.placement?.group ?? '')?.push({ host, instance });
    }
  }
  const { compare } = new Intl.Collator(locale, { numeric: true });
  return users.map((user) => ({ user, owned: ownedByGroup.get(user.group) ?? [] })).sort((a, b) => compare(userLabel(a.user), userLabel(b.user)));
}

export function listClasses(accounts: readonly Account[]): readonly SchoolClass[] {
  const names = [...new Set(accounts.flatMap(({ user }) => user.spec.class ?? []))].sort();
  return names.map((name) => ({ name, members: accounts.filter(({ user }) => user.spec.class === name) }));
}

/** Adds up the instances that the app sees. Unlike one agent, it also sees hosts outside the cluster network. */
export function usageOf({ owned }: Account): Omit<QuotaUsage, 'snapshots'> {
  const sum = (amount: (instance: Instance) => number) => owned.reduce((total, { instance }) => total + amount(instance), 0);
  return {
    instances: owned.length,
    vcpus: sum(({ spec }) => spec.vcpus),
    memory_mib: sum(({ spec }) => spec.memory_mib),
    disk_mib: sum(({ spec }) => totalDiskMib(spec)),
  };
}

/** The end that most members have. Others may have been given an extension. */
export function classEnd({ members }: SchoolClass): string | undefined {
  const ends = members.map(({ user }) => user.spec.ends_at);
  const count = (end: string | undefined) => ends.filter((other) => other === end).length;
  return ends.reduce((commonest, end) => (count(end) > count(commonest) ? end : commonest), ends[0]);
}

/** Returns a time's local day as the value of a date input. Empty if there is no time. */
export function toDayInput(time: string | undefined): string {
  if (time === undefined) return '';
  const date = new Date(time);
  return [date.getFullYear(), date.getMonth() + 1, date.getDate()].map((part) => String(part).padStart(2, '0')).join('-');
}

/** Returns the last second of a date input's day in local time, so that access lasts through that day. */
export function endOfDay(day: string): string | undefined {
  const end = new Date(`${day}T23:59:59`);
  return Number.isNaN(end.getTime()) ? undefined : end.toISOString();
}

/** Whether a date input holds something other than nothing or a day that is yet to end. */
export function isUnusableEndDay(day: string, nowMs: number): boolean {
  return day !== '' && !(Date.parse(endOfDay(day) ?? '') > nowMs);
}

export function withEnd(spec: UserSpec, end: string | undefined): UserSpec {
  const updated = { ...spec };
  if (end === undefined) delete updated.ends_at;
  else updated.ends_at = end;
  return updated;
}

/** Returns the origin of a typed address, assuming HTTPS, or undefined if it is not a web address. */
export function parseSignInAddress(text: string): URL | undefined {
  const typed = text.normalize('NFKC').trim();
  try {
    const url = new URL(typed.includes('://') ? typed : `https://${typed}`);
    return ['http:', 'https:'].includes(url.protocol) && !/\s/.test(typed) ? new URL(url.origin) : undefined;
  } catch {
    return undefined;
  }
}

/** Whether an address means the computer that opens it. */
export function isLocalAddress({ hostname }: URL): boolean {
  return /^(localhost|127(\.\d+){3}|0\.0\.0\.0|\[::1?\])$/.test(hostname);
}

export function personalLink({ origin }: URL, secret: string): string {
  return `${origin}/#key=${encodeURIComponent(secret)}`;
}
