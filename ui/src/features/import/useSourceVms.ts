import { useEffect, useState } from 'react';

import type { ApiError, PlacedTask, PlacementPreview, SourceVm } from '../../api/generated/contract';
import { capacityFingerprint } from '../../domain/pool';
import { uuidV7 } from '../../domain/uuid';
import {
  findExcludedHosts,
  importPhaseOf,
  importTasksByInstance,
  isImportable,
  withAvailableNetwork,
  type ImportableVm,
  type ImportPhase,
  type SourceListing,
} from '../../domain/vmImport';
import { toCommandRefused } from '../../platform/platform';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';

/** A listed VM and the state of its import. Its spec is adapted to the networks that the hosts have. */
export interface VmEntry {
  readonly vm: SourceVm;
  readonly phase: ImportPhase;
  readonly task: PlacedTask | undefined;
}

/** The most VMs in one request, which keeps it below the backend's size limit. */
export const BATCH_SIZE_MAX = 50;

export function useSourceVms(listing: SourceListing): readonly VmEntry[] {
  const session = useSession();
  const pool = useSampledPool();
  const started = session.imports.store((state) => state.started);
  const tasks = importTasksByInstance(session.tasks.store((state) => state.tasks));
  const excluded = findExcludedHosts(pool.hosts, listing);
  const hosts = [...pool.hosts.values()].filter(({ id }) => !excluded.has(id));
  return listing.vms.map((vm) => {
    const task = tasks.get(started.get(vm.id)?.id ?? '');
    return { vm: { ...vm, spec: vm.spec && withAvailableNetwork(vm.spec, hosts) }, task, phase: importPhaseOf(task, session.pool.getState().pool) };
  });
}

/** The VMs for which an import can be started. */
export function listAvailable(entries: readonly VmEntry[]): readonly ImportableVm[] {
  return entries.flatMap(({ vm, phase }) => (phase === 'available' && isImportable(vm) ? [vm] : []));
}

interface Fits {
  /** By the VM's ID. */
  readonly previews: ReadonlyMap<string, PlacementPreview>;
  readonly error: ApiError | undefined;
}

/** Evaluates the hosts for each VM on its own, and again whenever the pool's capacity changes. */
export function useFits(vms: readonly ImportableVm[]): Fits {
  const { platform, imports } = useSession();
  const [fits, setFits] = useState<Fits>({ previews: new Map(), error: undefined });
  const capacity = capacityFingerprint(useSampledPool());
  const vmsKey = JSON.stringify(vms.map(({ id, spec }) => ({ id, spec })));
  useEffect(() => {
    const abort = new AbortController();
    const load = async () => {
      const pending = JSON.parse(vmsKey) as Pick<ImportableVm, 'id' | 'spec'>[];
      const previews = new Map<string, PlacementPreview>();
      while (pending.length > 0 && !abort.signal.aborted) {
        const batch = pending.splice(0, BATCH_SIZE_MAX);
        const request = imports.placementRequest(
          batch.map(({ spec }) => ({ id: uuidV7(), spec, host: null })),
          false,
        );
        for (const [index, preview] of (await platform.call('import_place', { request })).entries()) previews.set(batch[index]?.id ?? '', preview);
      }
      return previews;
    };
    void load()
      .then(
        (previews): Fits => ({ previews, error: undefined }),
        (thrown: unknown): Fits => ({ previews: new Map(), error: toCommandRefused(thrown, '').error }),
      )
      .then((result) => !abort.signal.aborted && setFits(result));
    return () => abort.abort();
  }, [platform, imports, vmsKey, capacity]);
  return fits;
}
