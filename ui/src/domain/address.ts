import type { PoolMachine } from '../api/generated/contract';
import { linkingOf } from './links';
import { addressOf } from './naming';
import type { Pool } from './pool';
import { upkeepOf } from './services';

type Machines = Pick<Pool, 'machines'>;

/** The machines that answer, and take part in keeping the pool's address. */
export function addressKeepers(pool: Machines): readonly PoolMachine[] {
  return [...pool.machines.values()].filter(({ link, host }) => link.state === 'connected' && host?.pool_address !== undefined);
}

/** The address at which services and open ports are found wherever they run; undefined where there is none, or no machine can have it. */
export function poolAddressOf(pool: Machines): string | undefined {
  return addressKeepers(pool).some(({ host }) => host?.pool_address?.trouble === undefined) ? upkeepOf(pool)?.address : undefined;
}

/** Whether such an address is of use: servers can change their machine. */
export function canKeepAddress(pool: Machines): boolean {
  return [...pool.machines.values()].filter((machine) => linkingOf(machine) === 'linked').length > 1;
}

/** Whether it is of use, and nobody has chosen one yet. */
export function lacksAddress(pool: Machines): boolean {
  return canKeepAddress(pool) && upkeepOf(pool)?.address === undefined;
}

/** An example in the machines' own network, at its end, where routers seldom give any out. */
export function exampleAddress(pool: Machines): string {
  const linked = [...pool.machines.values()].filter((machine) => linkingOf(machine) === 'linked');
  const [network] = linked.flatMap((machine) => /^(\d+\.){3}(?=\d+$)/.exec(addressOf(machine) ?? '')?.[0] ?? []);
  return `${network ?? '192.168.1.'}250`;
}
