import { expect, it } from 'vitest';

import type { PoolHost } from '../api/generated/contract';
import { buildHost, buildInstance } from '../platform/testing/scenes';
import { listPortRows } from './portRows';

function hostWith(number: number, revision: number, canHoldVirtualIp = false): PoolHost {
  const { host, ...rest } = buildHost({ number, name: `host-${String(number)}`, gib: 8 });
  return { ...rest, host: host && { ...host, api_revision: revision, ...(canHoldVirtualIp && { pool_address: { is_here: false } }) } };
}

it.each<[string, PoolHost, PoolHost, boolean]>([
  ['the LAN on a current host', hostWith(1, 6), hostWith(2, 5), false],
  ['the Internet on a host with the previous release', hostWith(1, 5), hostWith(2, 6), true],
  ['the Internet if such a host can hold the virtual IP', hostWith(1, 6, true), hostWith(2, 5, true), true],
])('shows an open port as open to %s', (_, host, other, isPublic) => {
  const instance = buildInstance({ number: 1, host: 1, name: 'web', mib: 128 });
  const ports = [
    { guest: 80, host: 8080, open: true },
    { guest: 22, host: 2222 },
  ];
  const hosts = new Map([host, other].map((entry) => [entry.id, entry]));

  const rows = listPortRows({ hosts }, host, { ...instance, spec: { ...instance.spec, ports }, ports });

  expect(rows.map((row) => row.isPublic === true)).toEqual([isPublic, false]);
});
