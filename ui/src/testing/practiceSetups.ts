import type { HostConfig, InstanceTemplate, PoolSetup } from '../api/generated/practice';

const host = (name: string): HostConfig => ({ name, threads: 4, memory_mib: 4096, disk_mib: 102_400, idle_watts: 25, full_watts: 75 });

const SMALL: InstanceTemplate = {
  name: 'small',
  vcpus: 1,
  memory_mib: 1024,
  disk_mib: 10_240,
  boot_s: 20,
  load: { kind: 'constant', percent: 20 },
  group: null,
  spread: false,
};

/** Three hosts of 4 GiB with HA, at 10:00. `db` on atlas is replicated to borea, `app` runs on borea, and the service `web` has one member. */
export const SMALL_POOL: PoolSetup = {
  seed: 1,
  start_s: 36_000,
  hosts: ['atlas', 'borea', 'cygnus'].map(host),
  templates: [SMALL, { ...SMALL, name: 'huge', memory_mib: 8192 }],
  instances: [
    { name: 'db', template: 'small', host: 'atlas', running: true, replication: { host: 'borea', every_minutes: 5 } },
    { name: 'app', template: 'small', host: 'borea', running: true, replication: null },
  ],
  services: [{ name: 'web', template: { ...SMALL, name: 'web', load: { kind: 'constant', percent: 0 } }, members_min: 1, members_max: 4, cpu_percent: 60 }],
  traffic: [{ group: 'web', steps: [{ from_s: 0, threads: 0.3 }] }],
  automation: { high_availability: true, rebalancing: false, power_saving: false },
  schedule: [],
};
