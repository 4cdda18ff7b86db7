import type { Image, PoolMachine } from '../../api/generated/contract';
import { downloadOf } from '../../domain/download';
import type { Pool } from '../../domain/pool';

/** An image on a machine, and the instances there that start from it. */
export interface HeldImage {
  readonly image: Image;
  readonly machine: PoolMachine;
  readonly users: readonly string[];
}

/** Every image of the pool, by its title; each machine that has it is a line of its own. */
export function heldImages(pool: Pool): readonly (readonly [string, readonly HeldImage[]])[] {
  const held = new Map<string, HeldImage[]>();
  for (const machine of pool.machines.values()) {
    for (const image of machine.images) {
      const instances = pool.instances.get(machine.id) ?? [];
      const users = instances.filter(({ spec }) => spec.image === image.name).map(({ spec }) => spec.name);
      held.set(image.title, [...(held.get(image.title) ?? []), { image, machine, users }]);
    }
  }
  return [...held].sort(([a], [b]) => a.localeCompare(b));
}

/** The machines that an image can be added for now: a door runs no instances. */
export function takers(machines: readonly PoolMachine[]): readonly PoolMachine[] {
  return machines.filter(({ link, host }) => link.state === 'connected' && host?.door === undefined);
}

/** Those of them that neither have an image, nor fetch it by themselves, nor are getting it. */
export function lacking(machines: readonly PoolMachine[], name: string): readonly PoolMachine[] {
  return takers(machines).filter(
    (machine) => !machine.images.some((image) => image.name === name) && !machine.fetches.includes(name) && downloadOf(machine, name) === undefined,
  );
}

/** Whether the source is an address, a file, or neither. */
export function kindOf(source: string): 'address' | 'file' | undefined {
  const text = source.trim();
  if (/^https:\/\/[^/]+\/./i.test(text)) return 'address';
  return /^(~?\/|[a-z]:\\).+/i.test(text) ? 'file' : undefined;
}

/** The endings of disks and of what they are packed in: they are no part of a name. */
const ENDINGS = /(\.(qcow2|img|iso|raw|vmdk|vdi|vhdx?|ova|tar|gz|xz|zst|bz2))+$/i;

/** The name of the file at a source, without what says its format. */
export function fileNameOf(source: string): string {
  const [path = ''] = source.trim().split(/[?#]/);
  const name = path.split(/[/\\]/).at(-1) ?? '';
  return name.replace(ENDINGS, '');
}

/** Whether a digest is one, or was left out. */
export function isDigest(text: string): boolean {
  return /^([0-9a-f]{64}|[0-9a-f]{128})?$/i.test(text.trim());
}
