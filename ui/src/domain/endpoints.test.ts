// @vitest-environment jsdom
import { expect, it } from 'vitest';

import { initI18n } from '../i18n';
import type { I18n } from '../i18n/useI18n';
import { buildInstance, SCENES } from '../platform/testing/scenes';
import { poolFromSnapshot } from './pool';
import { listEndpoints, endpointsOnHost } from './endpoints';

const i18next = await initI18n('en');
const i18n: Pick<I18n, 't'> = { t: (key, values) => i18next.t(key, { ...values }) };
const pool = poolFromSnapshot(SCENES['replicated']?.() ?? { version: 1, machines: [], instances: [] });
const [borea] = [...pool.hosts.values()].filter(({ name }) => name === 'borea');
if (!borea?.host) throw new Error('fixture host borea not found');
const host = { ...borea, host: { ...borea.host, addresses: ['192.168.50.12'] } };
const web = buildInstance({ number: 9, host: 1, name: 'web', mib: 512, snapshots: [] });

it('reports an open port at the address of the instance’s host', () => {
  const ports = [
    { guest: 80, host: 80, open: true },
    { guest: 22, host: 40_022 },
  ];
  expect(endpointsOnHost(pool, { ...web, ports }, host, i18n)).toEqual(['192.168.50.12:80']);
  expect(endpointsOnHost(pool, web, host, i18n)).toEqual([]);
});

it('reports the requested ports of a stopped instance', () => {
  const spec = {
    ...web.spec,
    ports: [
      { guest: 80, host: null, open: true },
      { guest: 443, host: 8443, open: true },
    ],
  };
  expect(endpointsOnHost(pool, { ...web, spec, ports: [] }, host, i18n)).toEqual(['192.168.50.12:80', '192.168.50.12:8443']);
});

it('warns if another instance already uses the port on that host', () => {
  const ports = [{ guest: 80, host: 80, open: true }];
  const instances = new Map([[host.id, [{ ...web, id: 'other', ports }]]]);
  expect(endpointsOnHost({ ...pool, instances }, { ...web, ports }, host, i18n)).toEqual(['192.168.50.12 on a new port (80 is in use there)']);
});

const endpointsWith = (open: readonly number[], specOverrides: object = {}, targetPool = pool) => {
  const ports = [22, 80, 443, 5432].map((guest) => ({ guest, host: 40_000 + guest, open: open.includes(guest) }));
  return listEndpoints(targetPool, { ...web, ports, spec: { ...web.spec, ports, ...specOverrides } }, host);
};

it('formats each endpoint as a URL, an SSH command or an address and port', () => {
  expect(endpointsWith([80, 443])).toEqual(['http://192.168.50.12:40080', 'https://192.168.50.12:40443']);
  expect(endpointsWith([22, 5432], { first_boot: { user: 'ada', ssh_keys: [] } })).toEqual(['ssh -p 40022 ada@192.168.50.12', '192.168.50.12:45432']);
  expect(endpointsWith([])).toBeUndefined();
});

it('reports a service member at its service’s address', () => {
  const servicePool = poolFromSnapshot(SCENES['services']?.() ?? { version: 1, machines: [], instances: [] });
  const service = [...servicePool.hosts.values()].flatMap(({ host }) => host?.services ?? []).find(({ name }) => name === 'shop')?.id;
  const placement = { group: null, affinities: [], priority: 0, mobility: 'live', hint: null, pin: null, service };
  expect(endpointsWith([], { placement }, servicePool)).toEqual(['https://192.168.50.12:8080']);
});

it('prefers the virtual IP to the host’s address, but only while a host can hold it', () => {
  const automation = { generation: 1, balance: false, save_power: false, address: '192.168.50.250' };
  const membership = { id: 'pool', name: 'pond', revision: '', number: 2, upkeep: automation };
  const poolWith = (infoOverrides: object) => ({
    ...pool,
    hosts: new Map([[host.id, { ...host, host: { ...host.host, pool: membership, ...infoOverrides } }]]),
  });
  const instance = { ...web, ports: [{ guest: 80, host: 20_080, open: true, pool: 80 }] };
  const withVirtualIp = poolWith({ pool_address: { is_here: true } });
  expect(listEndpoints(withVirtualIp, instance, host)).toEqual(['http://192.168.50.250']);
  expect(endpointsOnHost(withVirtualIp, instance, host, i18n)).toEqual([]);
  for (const withoutVirtualIp of [poolWith({}), poolWith({ pool_address: { is_here: false, trouble: 'no keepalived' } })]) {
    expect(listEndpoints(withoutVirtualIp, instance, host)).toEqual(['http://192.168.50.12:20080']);
  }
});
