import type { Instance, PoolMachine } from '../api/generated/contract';
import { pendingMoves } from './carried';
import { phaseOf, type Phase } from './lifecycle';
import { machineOfHost } from './moves';
import { NO_INSTANCES, type Pool } from './pool';
import { foundAt } from './reached';

/** The columns of the instances' table, in order. */
export const COLUMNS = ['name', 'group', 'machine', 'state', 'cpu', 'memory', 'ports', 'age'] as const;
export type Column = (typeof COLUMNS)[number];

/**
 * The columns that rows need, in order. Addresses are read off and typed, so they stand beside the names: at the far end the edge of a
 * narrow list would cut their ports short, with no sign of it.
 */
export function columnsFor(hasGroups: boolean, hasAddresses: boolean): readonly Column[] {
  const columns = COLUMNS.filter((column) => column !== 'group' || hasGroups);
  return hasAddresses ? ['name', 'ports', ...columns.filter((column) => column !== 'name' && column !== 'ports')] : columns;
}

/** An instance as the table shows and sorts it. */
export interface Row {
  readonly id: string;
  readonly instance: Instance;
  readonly machine: PoolMachine;
  readonly name: string;
  /** A few words about it, such as whose it is; empty where nobody has written any. */
  readonly note: string;
  /** Whom it belongs with; empty for nobody. */
  readonly group: string;
  /** What the machine is called. */
  readonly place: string;
  readonly phase: Phase;
  /** The phase in the reader's language, or that it moves. */
  readonly state: string;
  /** Where it moves to, now or later in a plan; absent where it stays. */
  readonly bound: { readonly to: PoolMachine | undefined; readonly waits: boolean } | undefined;
  /** Of what its vCPUs could do, 0..=1; 0 for what does not run. */
  readonly cpuShare: number;
  /** What others type to get to it; else its ports on its machine. */
  readonly ports: string;
  /** When it was created, in milliseconds. */
  readonly created: number;
}

/** How the reader's language names machines and phases. */
export interface RowWords {
  readonly place: (machine: PoolMachine) => string;
  readonly state: (phase: Phase) => string;
  /** What an instance is whose machine does not answer. */
  readonly unreached: string;
  /** What one is that is on its way to another machine. */
  readonly moving: string;
}

/** Every instance of the pool, machine by machine. */
export function rowsOf(pool: Pool, words: RowWords): readonly Row[] {
  const pending = pendingMoves(pool);
  return pool.order.flatMap((id) => {
    const machine = pool.machines.get(id);
    if (!machine) return [];
    const place = words.place(machine);
    return (pool.instances.get(id) ?? NO_INSTANCES).map((instance): Row => {
      const phase = phaseOf(instance);
      const isReached = machine.link.state === 'connected';
      const move = isReached ? pending.get(instance.id) : undefined;
      return {
        id: instance.id,
        instance,
        machine,
        name: instance.spec.name,
        // A leftover's note means the instance that it was left of.
        note: instance.left_of === undefined ? (instance.spec.note ?? '') : '',
        group: instance.spec.placement?.group ?? '',
        place,
        phase,
        state: !isReached ? words.unreached : move?.waits === false ? words.moving : words.state(phase),
        bound: move && { to: machineOfHost(pool, move.to), waits: move.waits },
        cpuShare: (instance.usage?.cpu_percent ?? 0) / 100 / Math.max(1, instance.spec.vcpus),
        ports: (isShared(instance) ? foundAt(pool, instance, machine)?.join(', ') : undefined) ?? portsText(instance),
        created: Date.parse(instance.created_at),
      };
    });
  });
}

/** Whether others reach it now. */
export function isShared({ ports, lan_address: address }: Instance): boolean {
  return address !== undefined || ports.some(({ open }) => open === true);
}

/** Published ports, guest's first: "80 → 40080, 443 → 40443". */
export function portsText({ ports }: Pick<Instance, 'ports'>): string {
  return ports.map(({ guest, host }) => `${String(guest)} → ${String(host)}`).join(', ');
}

/** Whether every word that was typed is somewhere in a row. */
export function rowsWith(rows: readonly Row[], typed: string): readonly Row[] {
  const wanted = typed.toLocaleLowerCase().split(/\s+/).filter(Boolean);
  if (wanted.length === 0) return rows;
  return rows.filter(({ name, note, group, place, state, ports }) => {
    const text = `${name} ${note} ${group} ${place} ${state} ${ports}`.toLocaleLowerCase();
    return wanted.every((word) => text.includes(word));
  });
}

/** By which column rows are sorted, and which way. */
export interface Sorting {
  readonly by: Column;
  readonly down: boolean;
}

/** The next sorting once a column's head is pressed: numbers begin with the largest, the same column turns around. */
export function sortingAfter(now: Sorting, pressed: Column): Sorting {
  if (now.by === pressed) return { by: pressed, down: !now.down };
  return { by: pressed, down: pressed === 'cpu' || pressed === 'memory' };
}

/** Rows in order; those that are the same in one column stand by name. `web-2` comes before `web-10`. */
export function sorted(rows: readonly Row[], { by, down }: Sorting, locale: string): readonly Row[] {
  const { compare } = new Intl.Collator(locale, { numeric: true });
  const byName = (a: Row, b: Row) => compare(a.name, b.name) || compare(a.place, b.place) || (a.id < b.id ? -1 : 1);
  const orders: Readonly<Record<Column, (a: Row, b: Row) => number>> = {
    name: byName,
    group: (a, b) => compare(a.group, b.group),
    machine: (a, b) => compare(a.place, b.place),
    state: (a, b) => compare(a.state, b.state),
    cpu: (a, b) => a.cpuShare - b.cpuShare,
    memory: (a, b) => a.instance.spec.memory_mib - b.instance.spec.memory_mib,
    ports: (a, b) => compare(a.ports, b.ports),
    // The youngest first: its age is the least.
    age: (a, b) => b.created - a.created,
  };
  const order = orders[by];
  const turn = down ? -1 : 1;
  return [...rows].sort((a, b) => turn * order(a, b) || byName(a, b));
}
