import type { Instance, Preview, Refusal, Verdict } from '../api/generated/contract';
import { holdsMemory, phaseOf } from './lifecycle';
import { findInstance, NO_INSTANCES, type Pool } from './pool';
import type { OpenMove } from './trial';

/** What a machine has left, and what its instances are called. */
interface Room {
  memoryMib: number;
  diskMib: number;
  readonly names: Set<string>;
}

/** The room on each machine, while instances are thought to come and go. */
export function roomsIn(pool: Pool) {
  const rooms = new Map<string, Room>();
  const roomOn = (machine: string): Room => {
    const known = rooms.get(machine);
    if (known) return known;
    const usage = pool.machines.get(machine)?.usage;
    const names = new Set((pool.instances.get(machine) ?? NO_INSTANCES).map(({ spec }) => spec.name));
    const room = { memoryMib: usage?.memory_free_mib ?? 0, diskMib: usage?.disk_free_mib ?? 0, names };
    rooms.set(machine, room);
    return room;
  };
  const change = (machine: string, instance: Instance, sign: 1 | -1) => {
    const room = roomOn(machine);
    const held = memoryOf(instance);
    // What runs takes its engine along.
    const beside = held > 0 ? (pool.machines.get(machine)?.host?.instance_overhead_mib ?? 0) : 0;
    room.memoryMib += sign * (held + beside);
    room.diskMib += sign * diskOf(instance);
  };
  return {
    on: (machine: string): Readonly<Room> => roomOn(machine),
    /** Puts an instance there, or says why there is no room for it. */
    take: (machine: string, instance: Instance): Refusal | undefined => {
      const lack = lackOf(roomOn(machine), instance, memoryOf(instance));
      if (lack) return lack;
      change(machine, instance, -1);
      roomOn(machine).names.add(instance.spec.name);
      return undefined;
    },
    leave: (machine: string, instance: Instance): void => {
      change(machine, instance, 1);
      roomOn(machine).names.delete(instance.spec.name);
    },
  };
}

/** What the machines answer once `moves` are made: what has left has made room, what has come has taken it. */
export function answersAfter(preview: Preview, pool: Pool, moves: readonly OpenMove[], carried: string): Preview {
  const placed = findInstance(pool, carried);
  if (!placed) return preview;
  const rooms = roomsIn(pool);
  for (const move of moves) {
    const instance = findInstance(pool, move.instance)?.instance;
    if (!instance || rooms.take(move.to, instance)) continue;
    rooms.leave(move.from, instance);
  }
  const changed = new Set(moves.flatMap(({ from, to }) => [from, to]));
  const verdicts = preview.verdicts.map((verdict): Verdict => {
    // It is there: nothing has to fit.
    if (verdict.machine === placed.machine.id) return { ...verdict, refusals: [] };
    if (!changed.has(verdict.machine)) return verdict;
    const others = verdict.refusals.filter(({ reason }) => !ABOUT_ROOM.has(reason));
    const { instance } = placed;
    const lack = lackOf(rooms.on(verdict.machine), instance, instance.spec.memory_mib);
    return { ...verdict, refusals: lack ? [...others, lack] : others };
  });
  return { verdicts, best: bestOf(verdicts, preview.best) };
}

/** The answers of all machines but these. */
export function withoutMachines(preview: Preview, machines: readonly string[]): Preview {
  const verdicts = preview.verdicts.filter(({ machine }) => !machines.includes(machine));
  return { verdicts, best: bestOf(verdicts, preview.best) };
}

const ABOUT_ROOM: ReadonlySet<Refusal['reason']> = new Set(['insufficient_memory', 'insufficient_disk', 'name_taken']);

/** The one that was the best, as long as it fits. */
function bestOf(verdicts: readonly Verdict[], before: string | null): string | null {
  const fitting = verdicts.filter(({ refusals }) => refusals.length === 0);
  if (fitting.some(({ machine }) => machine === before)) return before;
  return fitting.sort((one, other) => other.score - one.score)[0]?.machine ?? null;
}

function lackOf(room: Readonly<Room>, instance: Instance, memoryMib: number): Refusal | undefined {
  const { name } = instance.spec;
  const diskMib = diskOf(instance);
  if (room.names.has(name)) return { reason: 'name_taken', name };
  if (memoryMib > room.memoryMib) {
    return { reason: 'insufficient_memory', needed_mib: memoryMib, free_mib: Math.max(0, room.memoryMib) };
  }
  if (diskMib > room.diskMib) return { reason: 'insufficient_disk', needed_mib: diskMib, free_mib: Math.max(0, room.diskMib) };
  return undefined;
}

function memoryOf(instance: Instance): number {
  return holdsMemory(phaseOf(instance)) ? instance.spec.memory_mib : 0;
}

/** What lies beside a machine's own files; other storages have room of their own. */
function diskOf({ spec }: Instance): number {
  return spec.disks.reduce((sum, { size_mib: size, storage }) => sum + (storage === undefined ? size : 0), 0);
}
