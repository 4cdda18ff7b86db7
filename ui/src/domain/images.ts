// The images that a host can use: its own, and those that it copies from another host when an instance needs them.

import type { Image, InstanceSpec, Mib, PoolHost, PoolImage, Template } from '../api/generated/contract';
import { usesImage } from './hardware';

/** Lists each image once. Where the host's version has been replaced, this is the one that it would copy. */
export function listUsableImages({ images, peer_images: offers = [] }: PoolHost): readonly Image[] {
  const own = images.filter(({ name }) => !offers.some(({ image }) => image.name === name));
  return [...own, ...offers.map(({ image }) => image)];
}

/** Finds an image by name, and prefers the host's own version, which its instances use. */
export function findUsableImage(host: PoolHost, name: string): Image | undefined {
  return host.images.find((image) => image.name === name) ?? host.peer_images?.find(({ image }) => image.name === name)?.image;
}

/** How much a host must copy from others before it can create an instance. */
export function imageCopyMib({ peer_images: offers = [] }: PoolHost, spec: InstanceSpec): Mib {
  return offers.reduce((sum, { image, copy_mib: copyMib }) => sum + (usesImage(spec, image.name) ? copyMib : 0), 0);
}

/** Whether a host exchanges images and their sources with the others, which takes the cluster network. */
export function sharesImages(host: PoolHost): boolean {
  return host.host?.links !== undefined;
}

/** Reduces `hosts` to those that a change must be sent to in order to reach them all: one that shares, and each that does not. */
export function withoutRedundantHosts(hosts: readonly PoolHost[]): readonly PoolHost[] {
  const representative = hosts.find(sharesImages);
  return hosts.filter((host) => host === representative || !sharesImages(host));
}

/** Returns the digest that a name stands for on the hosts of an architecture. */
export function findCurrentDigest(versions: readonly PoolImage[], name: string, { host }: PoolHost): string | undefined {
  return versions.find(({ image, architecture, is_current: isCurrent }) => isCurrent && image.name === name && architecture === host?.arch)?.image.digest;
}

/** Grows a template to what its image needs by now, which may have been replaced. Returns the same object if it fits. */
export function fitTemplateToImage(template: Template, images: readonly Image[]): Template {
  const { spec } = template;
  const versions = images.filter(({ name }) => name === spec.image);
  const memoryMib = Math.max(spec.memory_mib, ...versions.map((image) => image.memory_min_mib));

  const [firstDisk, ...otherDisks] = spec.disks;
  const isFromOtherImage = spec.hardware?.disks?.[0]?.image !== undefined;
  const diskMinMib = isFromOtherImage ? 0 : Math.max(0, ...versions.map((image) => image.disk_min_mib));
  const disks = diskMinMib > (firstDisk?.size_mib ?? 0) ? [{ ...firstDisk, size_mib: diskMinMib }, ...otherDisks] : spec.disks;

  return memoryMib === spec.memory_mib && disks === spec.disks ? template : { ...template, spec: { ...spec, memory_mib: memoryMib, disks } };
}

/** Returns the titles of the saved templates that need an image. */
export function listTemplatesUsing(templates: readonly Template[], image: string): readonly string[] {
  return templates.flatMap(({ title, spec }) => (title !== undefined && usesImage(spec, image) ? [title] : []));
}

/** Whether a name stands for an image that a host has, or would download for a built-in template. */
export function isImageNameTaken(hosts: Iterable<PoolHost>, name: string): boolean {
  return [...hosts].some((host) => findUsableImage(host, name) !== undefined || host.fetches.includes(name));
}
