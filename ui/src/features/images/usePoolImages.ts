import { useEffect, useRef } from 'react';

import type { PoolImage } from '../../api/generated/contract';
import { sharesImages } from '../../domain/images';
import type { Pool } from '../../domain/pool';
import { useSession } from '../../session';
import { useQuery } from '../../session/useQuery';

/** Catches up with changes that reach the asked host after they have reached this app. */
const POLL_INTERVAL_MS = 20_000;

export interface PoolImages {
  /** Empty if no host is connected. */
  readonly versions: readonly PoolImage[];
  /** Shares an image with all users, or makes it private. */
  readonly setShared: (name: string, isShared: boolean) => Promise<void>;
}

/** The versions of the pool's images, as one host knows them. */
export function usePoolImages(pool: Pool): PoolImages {
  const { platform } = useSession();
  const hosts = [...pool.hosts.values()];
  const connected = hosts.filter((host) => host.link.state === 'connected');
  const asked = connected.find(sharesImages) ?? (hosts.length === 1 ? connected[0] : undefined);
  const { data = [], reload } = useQuery('list_pool_images', asked && { host: asked.id }, POLL_INTERVAL_MS);

  const fingerprint = hosts.map(({ images }) => images.map(({ name, digest }) => name + digest).join()).join('\n');
  const loadedFor = useRef(fingerprint);
  useEffect(() => {
    if (loadedFor.current !== fingerprint) reload();
    loadedFor.current = fingerprint;
  }, [fingerprint, reload]);

  const setShared = async (name: string, isShared: boolean) => {
    if (asked) await platform.call(isShared ? 'share_pool_image' : 'unshare_pool_image', { host: asked.id, name });
    reload();
  };

  return { versions: data, setShared };
}
