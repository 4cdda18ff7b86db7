// Stack templates and a simplified stack planner for the scripted platform.

import type {
  ApiError,
  Instance,
  PlacedInstance,
  PlannedMember,
  PoolHost,
  PoolSnapshot,
  Role,
  RoleTemplate,
  ServiceState,
  StackPlan,
  StackTemplate,
} from '../../api/generated/contract';

const ROLE_DEFAULTS = { image: 'debian-13', vcpus: 2, disk_mib: 10_240, script: '' } as const;

export const POSTGRESQL: StackTemplate = {
  version: 1,
  name: 'postgresql',
  title: 'PostgreSQL',
  roles: [
    { ...ROLE_DEFAULTS, name: 'etcd', members: 3, vcpus: 1, memory_mib: 512, disk_mib: 4096, keeps_data: true, member_port: 2379 },
    {
      ...ROLE_DEFAULTS,
      name: 'db',
      members: 2,
      after: ['etcd'],
      memory_mib: 1024,
      keeps_data: true,
      port: 5432,
      member_port: 5432,
      primary_path: '/primary',
      secrets: ['password', 'replication'],
    },
  ],
};

export const SPARK: StackTemplate = {
  version: 1,
  name: 'spark',
  title: 'Spark',
  roles: [
    { ...ROLE_DEFAULTS, name: 'master', members: 1, memory_mib: 1024, keeps_data: true, port: 8080, member_port: 8080, check_path: '/' },
    { ...ROLE_DEFAULTS, name: 'worker', members: 1, members_if_room: 12, after: ['master'], memory_mib: 2048, member_port: 8081 },
  ],
};

const CA_SECRET = 'unshared-kubernetes-ca';

export const KUBERNETES: StackTemplate = {
  version: 1,
  name: 'kubernetes',
  title: 'Kubernetes',
  roles: [
    { ...ROLE_DEFAULTS, name: 'control', members: 1, memory_mib: 2048, keeps_data: true, port: 6443, member_port: 6443, secrets: ['join', CA_SECRET] },
    { ...ROLE_DEFAULTS, name: 'worker', members: 2, after: ['control'], memory_mib: 2048, keeps_data: true, port: 30_080, member_port: 30_080 },
  ],
};

export const STACK_TEMPLATES: readonly StackTemplate[] = [POSTGRESQL, SPARK, KUBERNETES];

/**
 * Returns the connected hosts that share state with the given host: its cluster network, or only itself if
 * standalone.
 */
export function findHostGroup(pool: PoolSnapshot, hostId: string): readonly PoolHost[] {
  const isClustered = pool.machines.some(({ id, host }) => id === hostId && host?.links);
  return pool.machines.filter(({ id, host, link }) => link.state === 'connected' && (isClustered ? host?.links : id === hostId));
}

/**
 * Approximates `host-runner/crates/agent/host-runner-cluster/src/services/stacks`: spreads each role's members across hosts, then prefers the most
 * free memory.
 */
export function planStackPlacement(pool: PoolSnapshot, hostId: string, template: StackTemplate): StackPlan | ApiError {
  const group = findHostGroup(pool, hostId);
  if (group[0]?.host?.network !== 'pool') return { code: 'no_network', message: 'instances have no addresses on this machine', details: { why: 'stack' } };
  const usedNames = new Set(group.flatMap(({ host }) => host?.services ?? []).map(({ role }) => role?.stack));
  let name = template.name;
  for (let number = 2; usedNames.has(name); number += 1) name = `${template.name}${String(number)}`;
  const capacities = group.map(({ host, usage }) => ({ host: host?.id ?? '', free: usage?.memory_free_mib ?? 0 }));
  const members: PlannedMember[] = [];
  for (const { name: role, members: minMembers, members_if_room: maxMembers = 0, memory_mib } of template.roles) {
    const countSiblings = (host: string) => members.filter((planned) => planned.role === role && planned.machine === host).length;
    for (let number = 1; number <= Math.max(minMembers, maxMembers); number += 1) {
      const memberName = `${name}-${role}-${String(number)}`;
      const [capacity] = capacities.filter(({ free }) => free >= memory_mib).sort((a, b) => countSiblings(a.host) - countSiblings(b.host) || b.free - a.free);
      if (capacity) {
        capacity.free -= memory_mib;
        members.push({ role, name: memberName, memory_mib, machine: capacity.host });
      } else if (number <= minMembers) {
        const details = { name: memberName, needed_mib: memory_mib, free_mib: Math.max(...capacities.map(({ free }) => free)) };
        return { code: 'insufficient_memory', message: `cannot place ${memberName}`, details };
      }
    }
  }
  return { name, is_unchanged: false, members, ends: [] };
}

/** Builds a role's service with no members yet, still waiting for the roles that it depends on. */
export function buildRoleService(stack: string, role: RoleTemplate, count = role.members): ServiceState {
  const { name, after = [], port, keeps_data = false } = role;
  return {
    id: `service-${stack}-${name}`,
    name: `${stack}-${name}`,
    ...(port !== undefined && { port }),
    keeps_data,
    role: { stack, name, after, waits_for: after, has_secrets: role.secrets !== undefined, ...(role.secrets?.includes(CA_SECRET) && { has_kubeconfig: true }) },
    is_http: role.check_path !== undefined,
    scale: { members_min: count, members_max: count },
    members: [],
  };
}

/** Returns the instance configured as a member of the service. */
export function asServiceMember({ id, name, role, keeps_data = false }: ServiceState, instance: Instance): Instance {
  const placement = { group: role?.stack ?? name, affinities: [], priority: 0, mobility: 'live' as const, hint: null, pin: null, service: id, keeps_data };
  return { ...instance, spec: { ...instance.spec, disks: [{ size_mib: 10_240 }], placement } };
}

/** Returns the hosts with `update` applied to the services that each reports. */
export function withServices(hosts: readonly PoolHost[], update: (services: ServiceState[]) => ServiceState[]): PoolHost[] {
  return hosts.map((host) => ({ ...host, host: host.host && { ...host.host, services: update(host.host.services ?? []) } }));
}

export function listStackMemberIds(instances: readonly PlacedInstance[], stack: string): string[] {
  return instances.filter(({ instance }) => instance.spec.placement?.service?.startsWith(`service-${stack}-`)).map(({ instance }) => instance.id);
}

/** Builds the roles of a PostgreSQL stack, with their passwords. */
export function buildStackSecrets(stack: string): Role[] {
  return [
    { stack, name: 'etcd', after: [], secrets: {}, template_digest: '' },
    { stack, name: 'db', after: ['etcd'], secrets: { password: 'k7mpx3rq9tdw4hzn8bvc2fjs', replication: 'w2gd8nq5xt3kr7mzp9hc4vbe' }, template_digest: '' },
  ];
}
