// The pool's objects, found by name, address, note or tag.

import { createHostNamer, formatNameWithNote, hostLanAddress } from '../../domain/displayNames';
import { formatTag } from '../../domain/instanceTable';
import { NO_INSTANCES } from '../../domain/pool';
import { listServices } from '../../domain/services';
import { activeVirtualIp } from '../../domain/virtualIp';
import { inEveryLanguage } from '../../i18n';
import type { I18n } from '../../i18n/useI18n';
import type { Session } from '../../session';
import type { Command } from './command';

export function listObjects(session: Session, i18n: I18n): Command[] {
  return [...listInstances(session, i18n), ...listHosts(session, i18n), ...listServiceEntries(session, i18n), ...listVirtualIp(session, i18n)];
}

function listVirtualIp({ pool, view }: Session, i18n: I18n): Command[] {
  const address = activeVirtualIp(pool.getState().pool);
  return address === undefined
    ? []
    : [{ icon: 'network', title: i18n.t('stacks.at', { address }), keywords: 'VIP', run: () => view.getState().navigate({ page: 'network' }) }];
}

function listInstances({ pool: poolStore, view }: Session, i18n: I18n): Command[] {
  const { hosts, instances } = poolStore.getState().pool;
  return [...hosts.values()].flatMap((host) => {
    const location = i18n.t('palette.on_host', { host: createHostNamer(i18n).within(host) });
    return (instances.get(host.id) ?? NO_INSTANCES).map(({ id, spec, address, ipv6, lan_address: lanAddress }): Command => ({
      icon: 'instance',
      title: formatNameWithNote(spec),
      detail: [lanAddress, address, location].filter(Boolean).join(' · '),
      keywords: [lanAddress, address, ipv6, spec.placement?.group, ...(spec.tags ?? []).map(formatTag), inEveryLanguage('palette.also.instance')].join(' '),
      run: () => view.getState().navigate({ page: 'instance', id }),
    }));
  });
}

function listHosts({ pool, view }: Session, i18n: I18n): Command[] {
  return [...pool.getState().pool.hosts.values()].map((host) => ({
    icon: 'host',
    title: createHostNamer(i18n).title(host),
    detail: hostLanAddress(host),
    keywords: [
      host.name,
      host.address.kind === 'ssh' ? host.address.host : '',
      ...(host.host?.addresses ?? []),
      host.host?.pool?.site,
      inEveryLanguage('palette.also.host'),
    ].join(' '),
    run: () => view.getState().navigate({ page: 'host', id: host.id }),
  }));
}

function listServiceEntries(session: Session, i18n: I18n): Command[] {
  return listServices(session.pool.getState().pool).map(({ service }) => ({
    icon: 'service',
    title: service.name,
    detail: i18n.t('palette.kind.service'),
    keywords: inEveryLanguage('palette.kind.service'),
    run: () => session.view.getState().navigate({ page: 'services', id: service.id }),
  }));
}
