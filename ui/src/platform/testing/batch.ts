import type { InstanceBatch, BatchPreview, PoolSnapshot, Refusal } from '../../api/generated/contract';

/**
 * Simplified batch placement for the scripted platform: each instance is placed on the host with the most free
 * memory.
 */
export function previewBatch({ ids, request, apart: antiAffinity }: InstanceBatch, pool: PoolSnapshot): Exclude<BatchPreview, { outcome: 'port_repeated' }> {
  const freeMemory = new Map(
    pool.machines.filter(({ link, draining }) => link.state === 'connected' && !draining).map(({ id, usage }) => [id, usage?.memory_free_mib ?? 0]),
  );
  const chosenHosts: string[] = [];
  while (chosenHosts.length < ids.length) {
    const candidates = [...freeMemory].filter(([hostId]) => !antiAffinity || !chosenHosts.includes(hostId)).sort((a, b) => b[1] - a[1]);
    const [hostId, freeMib] = candidates[0] ?? [undefined, 0];
    if (hostId === undefined || freeMib < request.spec.memory_mib) {
      const nameAt = (index: number) => `${request.name_prefix}-${String(index + 1)}`;
      const refusal: Refusal =
        hostId === undefined
          ? { reason: 'not_apart', from: nameAt(0) }
          : { reason: 'insufficient_memory', needed_mib: request.spec.memory_mib, free_mib: freeMib };
      const explanation = {
        machines: pool.machines.length,
        refused_by: [],
        nearest: hostId ?? chosenHosts[0] ?? null,
        nearest_name: null,
        refusals: [refusal],
      };
      const unplaced = ids.map((instance, index) => ({ instance, name: nameAt(index), why: explanation })).slice(chosenHosts.length);
      return { outcome: 'refused', failure: { failure: 'no_place', asked: ids.length, unplaced, proven: true } };
    }
    freeMemory.set(hostId, freeMib - request.spec.memory_mib);
    chosenHosts.push(hostId);
  }
  return { outcome: 'places', machines: chosenHosts };
}
