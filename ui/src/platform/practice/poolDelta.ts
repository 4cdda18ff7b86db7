import type { PoolDelta, PoolSnapshot } from '../../api/generated/contract';

/** Returns the delta that turns one version of the pool into the next. */
export function diffPools(before: PoolSnapshot, after: PoolSnapshot): PoolDelta {
  const hosts = diff(before.machines, after.machines, ({ id }) => id);
  const instances = diff(before.instances, after.instances, ({ instance }) => instance.id);
  return {
    from: before.version,
    to: after.version,
    machines: hosts.changed,
    removed_machines: hosts.removed,
    instances: instances.changed,
    removed_instances: instances.removed,
  };
}

function diff<Item>(before: readonly Item[], after: readonly Item[], idOf: (item: Item) => string): { changed: Item[]; removed: string[] } {
  const previous = new Map(before.map((item) => [idOf(item), JSON.stringify(item)]));
  const remaining = new Set(after.map(idOf));
  return {
    changed: after.filter((item) => previous.get(idOf(item)) !== JSON.stringify(item)),
    removed: [...previous.keys()].filter((id) => !remaining.has(id)),
  };
}
