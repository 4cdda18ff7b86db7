import { expect, it } from 'vitest';

import { toLan, toLanInput, validateLan, type LanInput } from './lanForm';

const LAN = { network: 'dmz', fixed_address: { address: '192.0.2.7', prefix_len: 24, gateway: '192.0.2.1', dns: ['192.0.2.2', '9.9.9.9'] } };

it('reads what it shows, and what a Chinese keyboard types', () => {
  expect(toLan(toLanInput(LAN))).toStrictEqual(LAN);
  expect(toLan(toLanInput(undefined))).toStrictEqual({});
  expect(toLan({ ...toLanInput(LAN), address: ' 192。0。2。007／24', dns: '192.0.2.2，9.9.9.9' })).toStrictEqual(LAN);
});

it('ignores the fields that it hides', () => {
  const input = { ...toLanInput(LAN), vlan: 'x', address: '', gateway: 'x' };
  expect(validateLan(input)).toBeUndefined();
  expect(toLan(input)).toStrictEqual({ network: 'dmz' });
});

it.each<[Partial<LanInput>, string]>([
  [{ address: '192.0.2.7' }, 'lan.address.bad'],
  [{ address: '192.0.2.256/24' }, 'lan.address.bad'],
  [{ address: '192.0.2.7/31' }, 'lan.address.bad'],
  [{ gateway: '192.0.3.1' }, 'lan.gateway.bad'],
  [{ gateway: '192.0.2.7' }, 'lan.gateway.bad'],
  [{ dns: 'dc.example' }, 'lan.dns.bad'],
  [{ lanNetwork: '', vlan: '4095' }, 'start.number.bad'],
])('refuses %o', (changes, key) => expect(validateLan({ ...toLanInput(LAN), ...changes })?.key).toBe(key));
