// A scripted domain and its published names.

import type { DomainSettings, DomainStatus, PublishedName } from '../../api/generated/contract';
import { POOL_DOMAIN_ID, urlOf } from '../../domain/names';

export class ScriptedDomain {
  settings: DomainSettings | null = null;
  readonly names = new Map<string, PublishedName>();
  needsVirtualIp = false;

  status(): DomainStatus {
    const { settings } = this;
    const absent = {
      settings: null,
      address: '192.168.1.50',
      needs_virtual_ip: this.needsVirtualIp,
      has_set_address: false,
      address_problem: null,
      certificate: null,
      authority: null,
      problem: null,
    };
    if (!settings) return { ...absent, names: [] };

    const acme = { domains: [`*.${settings.name}`], directory: null, directory_ca: null };
    return {
      ...absent,
      settings: { ...settings, dns: settings.dns && { ...settings.dns, secret: '' } },
      has_set_address: settings.dns?.sets_address === true,
      certificate: { id: POOL_DOMAIN_ID, name: settings.name, acme, expires_at: '2099-01-01T12:00:00Z', is_pending: false, problem: null },
      authority: settings.dns ? null : '-----BEGIN CERTIFICATE-----',
      names: [...this.names].map(([name, published]) => ({ name, url: urlOf(settings, name), answers: true, ...published })),
    };
  }
}
