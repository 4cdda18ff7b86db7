// Requests that concern all of the pool's hosts, some of which may not share their images and settings.

import type { PoolHost } from '../../api/generated/contract';
import { sharesImages } from '../../domain/images';
import { CommandRefused, type Platform } from '../../platform';

function ignoreNothingToDelete(thrown: unknown): void {
  if (!(thrown instanceof CommandRefused && thrown.error.code === 'image_not_found')) throw thrown;
}

/** Deletes an image from the pool, and from those of the connected `hosts` that the pool's decision does not reach. */
export async function deleteFromPool(platform: Platform, hosts: readonly PoolHost[], name: string): Promise<void> {
  // This goes first: it refuses while any instance needs the image, and keeps the hosts from copying it back.
  const coordinator = hosts.find(sharesImages) ?? hosts[0];
  if (coordinator) await platform.call('remove_pool_image', { host: coordinator.id, name }).catch(ignoreNothingToDelete);

  await Promise.all(hosts.map(({ id }) => platform.call('remove_image', { host: id, name }).catch(ignoreNothingToDelete)));
}

/** Sends a setting to each host. The others follow only if the first accepts it, so that bad input changes nothing. */
export async function sendToHosts([first, ...others]: readonly PoolHost[], send: (hostId: string) => Promise<unknown>): Promise<void> {
  if (first) await send(first.id);

  await Promise.all(others.map(({ id }) => send(id)));
}
