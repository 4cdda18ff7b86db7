import type { ServiceState } from '../api/generated/contract';
import type { Pool } from './pool';

/** How many sites can have a price for one service. */
export const RENTED_SITES_MAX = 4;

/** Reads an amount such as 4.50 or 4,5 as hundredths; undefined where it is none. */
export function hundredths(text: string): number | undefined {
  const [, whole, part = ''] = /^(\d{1,7})(?:[.,](\d{1,2}))?$/.exec(text.normalize('NFKC').trim()) ?? [];
  return whole === undefined ? undefined : Number(whole) * 100 + Number(part.padEnd(2, '0'));
}

/** Hundredths as people write an amount, and as `hundredths` reads it. */
export function amountText(amount: number): string {
  return (amount / 100).toFixed(2);
}

/** What a service's members cost a month where they are now. */
export function costOf({ members }: Pick<ServiceState, 'members'>): number {
  return members.reduce((sum, { cost = 0 }) => sum + cost, 0);
}

/** Whether a price would tell some machines from others: not all of them stand at one site. */
export function canRent(pool: Pick<Pool, 'machines'>): boolean {
  return new Set([...pool.machines.values()].flatMap(({ host }) => (host ? [host.pool?.site] : []))).size > 1;
}
