// Lists the images stored on the pool's hosts, and parses the input for adding one.

import type { Image, PoolHost } from '../../api/generated/contract';
import { findDownload } from '../../domain/download';
import { usesImage } from '../../domain/hardware';
import type { Pool } from '../../domain/pool';

/** An image stored on a host, with the names of that host's instances that use it. */
export interface StoredImage {
  readonly image: Image;
  readonly host: PoolHost;
  readonly usedBy: readonly string[];
}

/** The copies of an image in the pool. `image` is the first of them. */
export interface PoolImage {
  readonly image: Image;
  readonly copies: readonly StoredImage[];
}

/** Groups the hosts' images by title, and sorts them by it. */
export function listPoolImages(pool: Pool): readonly PoolImage[] {
  const byTitle = new Map<string, PoolImage>();
  for (const host of pool.hosts.values()) {
    for (const image of host.images) {
      const instances = pool.instances.get(host.id) ?? [];
      const usedBy = instances.filter(({ spec }) => usesImage(spec, image.name)).map(({ spec }) => spec.name);
      const group = byTitle.get(image.title) ?? { image, copies: [] };
      byTitle.set(image.title, { ...group, copies: [...group.copies, { image, host, usedBy }] });
    }
  }
  return [...byTitle.values()].sort((a, b) => a.image.title.localeCompare(b.image.title));
}

/** Returns the hosts that can receive an image now. An ingress gateway runs no instances and is excluded. */
export function hostsAcceptingImages(hosts: readonly PoolHost[]): readonly PoolHost[] {
  return hosts.filter(({ link, host: info }) => link.state === 'connected' && info?.door === undefined && info?.witness !== true);
}

/** Returns the eligible hosts that do not have the image, cannot fetch it on demand and are not downloading it. */
export function hostsMissingImage(hosts: readonly PoolHost[], name: string): readonly PoolHost[] {
  return hostsAcceptingImages(hosts).filter(
    (host) => !host.images.some((image) => image.name === name) && !host.fetches.includes(name) && findDownload(host, name) === undefined,
  );
}

/** Classifies an image source as an HTTPS URL (`address`) or a file path; undefined if it is neither. */
export function classifySource(source: string): 'address' | 'file' | undefined {
  const text = source.trim();
  if (/^https:\/\/[^/]+\/./i.test(text)) return 'address';
  return /^(~?\/|[a-z]:\\).+/i.test(text) ? 'file' : undefined;
}

/** Disk image and archive extensions, which are not part of an image's name. */
const EXTENSIONS_PATTERN = /(\.(qcow2|img|iso|raw|vmdk|vdi|vhdx?|ova|tar|gz|xz|zst|bz2))+$/i;

/** Returns the source's file name without its format extensions. */
export function fileStem(source: string): string {
  const [path = ''] = source.trim().split(/[?#]/);
  const name = path.split(/[/\\]/).at(-1) ?? '';
  return name.replace(EXTENSIONS_PATTERN, '');
}

/** Accepts a SHA-256 or SHA-512 digest in hexadecimal, or an empty string. */
export function isValidDigest(text: string): boolean {
  return /^([0-9a-f]{64}|[0-9a-f]{128})?$/i.test(text.trim());
}
