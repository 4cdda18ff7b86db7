import { expect, it } from 'vitest';

import type { FirewallRule } from '../../api/generated/contract';
import { formFromRule, ruleFromForm, validateRule, type RuleForm } from './ruleForm';

const form = (changes: Partial<RuleForm>): RuleForm => ({ ...formFromRule(), ...changes });

it('returns an edited rule unchanged', () => {
  const rule: FirewallRule = {
    direction: 'out',
    action: 'reject',
    protocol: 'udp',
    ports: '53,5000-5100',
    cidr: 'fd00::/8',
    interface: 'lan',
    comment: 'DNS',
    enabled: false,
  };
  expect(validateRule(formFromRule(rule))).toEqual({});
  expect(ruleFromForm(formFromRule(rule))).toEqual(rule);
});

it('normalizes ports, and leaves out hidden fields', () => {
  expect(ruleFromForm(form({ ports: ' 22，80 8000 : 8100,' })).ports).toBe('22,80,8000-8100');
  const hidden = form({ protocol: 'icmp', ports: 'x', cidr: 'x', group: 'X' });
  expect(validateRule(hidden)).toEqual({});
  expect(ruleFromForm(hidden)).toEqual({ direction: 'in', action: 'accept', protocol: 'icmp', enabled: true });
});

it('names the invalid field', () => {
  const invalidFields = (changes: Partial<RuleForm>) => Object.keys(validateRule(form(changes)));
  for (const ports of ['0', '65536', '9-8', 'ssh', '1-2-3']) expect(invalidFields({ ports })).toEqual(['ports']);
  for (const cidr of ['', '10.0.0', '10.0.0.256', '10.0.0.0/33', '1::2::3', '::/129', 'example.org'])
    expect(invalidFields({ peerKind: 'cidr', cidr })).toEqual(['cidr']);
  expect(invalidFields({ peerKind: 'group', group: 'Web', interface: 'lan' })).toEqual(['group', 'interface']);
});
