// VMs on an import source: which can be imported, onto which hosts, and how far their imports are.

import type { ImportNote, ImportSource, InstanceSpec, PlacedTask, PoolHost, SavedImportServer, SourceServer, SourceVm } from '../api/generated/contract';
import type { HostExclusion } from './placement';
import { instanceNamesInUse, type Pool } from './pool';
import { isRunning, needsAttention, type TasksById } from './tasks';

/** The VMs of a source. `host` is the host that listed them. */
export interface SourceListing {
  readonly source: ImportSource;
  readonly host: string;
  readonly vms: readonly SourceVm[];
}

/** A VM whose definition could be read and that nothing blocks. */
export type ImportableVm = SourceVm & { readonly spec: InstanceSpec };

export const DEFAULT_SSH_PORT = 22;
const SAVED_SERVERS_MAX = 50;

export function listBlockers({ notes }: SourceVm): readonly ImportNote[] {
  return notes.filter(({ effect }) => effect === 'blocked');
}

export function isImportable(vm: SourceVm): vm is ImportableVm {
  return vm.spec !== null && listBlockers(vm).length === 0;
}

/** Whether a file's name identifies it as a VM, rather than a disk image or a template. */
export function isVmFile(path: string): boolean {
  return /\.(ova|ovf|vmx|vma(\.(zst|gz|lzo))?)$/i.test(path);
}

/** The connected hosts whose agents can import VMs. */
export function listImportingHosts(hosts: Pool['hosts']): readonly PoolHost[] {
  return [...hosts.values()].filter(({ link, host }) => link.state === 'connected' && host?.hardware !== undefined);
}

/** The hosts that cannot import from a source, with the reason. Any host can reach an SSH server, but files are local. */
export function findExcludedHosts(hosts: Pool['hosts'], { source, host: reader }: Omit<SourceListing, 'vms'>): ReadonlyMap<string, HostExclusion> {
  const excluded = new Map<string, HostExclusion>();
  for (const id of hosts.keys()) {
    if (source.server === undefined && id !== reader) excluded.set(id, 'files_elsewhere');
  }
  return excluded;
}

type Endpoint = Pick<SourceServer, 'address' | 'port'>;

export function isSameEndpoint(a: Endpoint, b: Endpoint): boolean {
  return a.address.toLowerCase() === b.address.toLowerCase() && (a.port ?? DEFAULT_SSH_PORT) === (b.port ?? DEFAULT_SSH_PORT);
}

/** Whether two sources have the same VMs, whichever login is used. */
export function isSameSource(a: ImportSource, b: ImportSource): boolean {
  const isSameServer = a.server && b.server ? isSameEndpoint(a.server, b.server) : a.server === b.server;
  return isSameServer && a.kind === b.kind && a.path === b.path && a.upload === b.upload;
}

/** Puts a server first in the saved list, in place of an earlier entry for its address. */
export function withSavedServer(saved: readonly SavedImportServer[], server: SavedImportServer): SavedImportServer[] {
  return [server, ...saved.filter((other) => !isSameEndpoint(other, server))].slice(0, SAVED_SERVERS_MAX);
}

/** The latest import task for each instance ID. */
export function importTasksByInstance(tasks: TasksById): ReadonlyMap<string, PlacedTask> {
  const imports = [...tasks.values()].filter(({ task }) => task.kind === 'vm_import');
  imports.sort((a, b) => Date.parse(a.task.started_at) - Date.parse(b.task.started_at));
  return new Map(imports.map((placed) => [placed.task.target.instance ?? '', placed]));
}

/** `available` includes a VM whose import was cancelled or dismissed, or whose instance was deleted. */
export type ImportPhase = 'available' | 'running' | 'failed' | 'done';

export function importPhaseOf(placed: PlacedTask | undefined, { places }: Pick<Pool, 'places'>): ImportPhase {
  if (!placed) return 'available';
  const { task } = placed;
  if (isRunning(task)) return 'running';
  if (needsAttention(task)) return 'failed';
  return places.has(task.target.instance ?? '') ? 'done' : 'available';
}

/** The names of the pool's instances and of those that are being imported. */
export function namesTakenForImport(pool: Pool, tasks: TasksById): ReadonlySet<string> {
  const running = [...importTasksByInstance(tasks).values()].filter(({ task }) => isRunning(task));
  return new Set([...instanceNamesInUse(pool), ...running.map(({ task }) => task.target.name)]);
}

/**
 * Moves the first NIC from the LAN to the pool network if none of `hosts` can bridge to its LAN. Otherwise hardly
 * any VM could be imported onto a laptop.
 */
export function withAvailableNetwork(spec: InstanceSpec, hosts: readonly PoolHost[]): InstanceSpec {
  const [first, ...others] = spec.networks;
  if (first?.lan === undefined || hosts.some(({ host }) => host?.network === 'pool')) return spec;
  const nics = spec.hardware?.nics?.map((nic, index) => (index === 0 ? { ...nic, trunk: [] } : nic));
  return { ...spec, networks: [first.limit ? { limit: first.limit } : {}, ...others], ...(nics && { hardware: { ...spec.hardware, nics } }) };
}
