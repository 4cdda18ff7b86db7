// Several pools for the scripted platform. Each is a platform of its own, as each has its own backend.

import type { Command, InstanceRequest, PlacementPreview, PoolPlacement, PoolSnapshot, PoolSummary } from '../../api/generated/contract';
import { FIRST_POOL } from '../../domain/pools';
import { uuidV7 } from '../../domain/uuid';
import type { Platform } from '../platform';

const POOLS_COMMANDS = ['pools_list', 'pools_place', 'pool_create', 'pool_rename', 'pool_forget', 'pool_move_start'] as const;

type PoolsCommand = Extract<Command, { name: (typeof POOLS_COMMANDS)[number] }>;

export function isPoolsCommand(command: Command): command is PoolsCommand {
  return POOLS_COMMANDS.some((name) => name === command.name);
}

interface Dependencies<P> {
  readonly createPlatform: (pool: PoolSnapshot, membership: PoolMembership) => P;
  readonly place: (request: InstanceRequest, pool: PoolSnapshot) => PlacementPreview;
}

/** What a scripted platform knows of the other pools. */
export type PoolMembership = NonNullable<Platform['pools']> & { readonly handle: (command: PoolsCommand) => unknown };

export class ScriptedPools<P extends Platform> {
  private readonly entries = new Map<string, { name: string | null; readonly pool: PoolSnapshot; readonly platform: P }>();

  constructor(private readonly dependencies: Dependencies<P>) {}

  /** Adds a pool and returns its platform. The first to be added is the first pool. */
  add(name: string | null, pool: PoolSnapshot): P {
    const id = this.entries.size === 0 ? FIRST_POOL : uuidV7();
    const platform = this.dependencies.createPlatform(pool, {
      current: id,
      open: (other) => this.entry(other).platform,
      handle: (command) => this.handle(id, command),
    });
    this.entries.set(id, { name, pool, platform });
    return platform;
  }

  private entry(id: string) {
    const entry = this.entries.get(id);
    if (!entry) throw new Error(`no pool ${id}`);
    return entry;
  }

  private handle(current: string, command: PoolsCommand): unknown {
    switch (command.name) {
      case 'pools_list':
        return [...this.entries].map(([id, { name, pool }]) => summarize(id, name, pool));
      case 'pools_place':
        return [...this.entries]
          .filter(([id]) => id !== current)
          .map(([id, { name, pool }]): PoolPlacement => {
            const hosts = pool.machines.map((host) => ({ id: host.id, name: host.name, has_ssh: host.address.kind !== 'local' }));
            return { pool: id, name, hosts, preview: this.dependencies.place(command.args.request, pool) };
          });
      case 'pool_create':
        return this.add(command.args.name, { version: 1, machines: [], instances: [] }).pools?.current;
      case 'pool_rename':
        this.entry(command.args.pool).name = command.args.name;
        return null;
      case 'pool_forget':
        this.entries.delete(command.args.pool);
        return null;
      case 'pool_move_start':
        return null;
    }
  }
}

function summarize(id: string, name: string | null, { machines, instances }: PoolSnapshot): PoolSummary {
  const connected = machines.filter(({ link }) => link.state === 'connected');
  const sum = (amount: (host: PoolSnapshot['machines'][number]) => number | undefined) => connected.reduce((total, host) => total + (amount(host) ?? 0), 0);
  return {
    id,
    name,
    hosts: machines.length,
    connected_hosts: connected.length,
    instances: instances.length,
    threads: sum(({ host }) => host?.threads),
    memory_allocated_mib: sum(({ usage }) => usage?.memory_promised_mib),
    memory_free_mib: sum(({ usage }) => usage?.memory_free_mib),
    disk_allocated_mib: sum(({ usage }) => usage?.disk_promised_mib),
    disk_free_mib: sum(({ usage }) => usage?.disk_free_mib),
  };
}
