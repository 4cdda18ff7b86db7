// Search in the command palette.

import { screen, waitFor } from '@testing-library/react';
import i18next from 'i18next';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import type { Section } from '../domain/route';
import { initI18n, LANGUAGES } from '../i18n';
import { buildPool } from '../platform/testing/scenes';
import type { Script } from '../platform/testing/scripted';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/** Opens the palette. `search` returns the titles of a query's results. */
async function openPalette(script: Partial<Script> = {}) {
  const { user, ...app } = openScene('replicated', script);
  session = app.session;
  await waitFor(() => expect(session.pool.getState().read).toBe(true));
  await user.keyboard('{Control>}k{/Control}');
  const field = await screen.findByRole('combobox');
  const search = async (query: string) => {
    await user.clear(field);
    await user.paste(query);
    return screen.queryAllByRole('option').map((option) => option.querySelector('span')?.textContent);
  };
  return { user, search };
}

const PAGE_BY_QUERY: Readonly<Record<string, Section>> = {
  migrate: 'instances',
  replication: 'ha',
  snapshot: 'instances',
  firewall: 'network',
  cluster: 'pool',
  maintenance: 'hosts',
  'load balancer': 'services',
  ISO: 'images',
  VLAN: 'network',
  logs: 'tasks',
  restore: 'backups',
  VM: 'instances',
  storage: 'storage',
  虚拟机: 'instances',
  高可用: 'ha',
  快照: 'instances',
  集群: 'pool',
};

describe.each(LANGUAGES)('in $name', ({ tag }) => {
  beforeEach(() => initI18n(tag));

  it('lists first the page that holds a feature, whichever language names it', async () => {
    const { search } = await openPalette();
    for (const [query, page] of Object.entries(PAGE_BY_QUERY)) expect((await search(query))[0], query).toBe(i18next.t(`nav.${page}`));
  });

  it('finds the actions on an object by their common names', async () => {
    const { search } = await openPalette();
    const [shop, borea] = [{ name: 'shop' }, { host: 'borea' }];
    for (const [query, title] of [
      ['create vm', i18next.t('templates.new')],
      ['node borea', 'borea'],
      ['live migration shop', i18next.t('palette.migrate', shop)],
      ['迁移 shop', i18next.t('palette.migrate', shop)],
      ['snapshot shop', i18next.t('palette.instance.snapshots', shop)],
      ['快照 shop', i18next.t('palette.instance.snapshots', shop)],
      ['firewall shop', i18next.t('palette.instance.firewall', shop)],
      ['restore shop', i18next.t('palette.instance.backups', shop)],
      ['load balancer shop', i18next.t('palette.service', shop)],
      ['shutdown shop', i18next.t('palette.act', { ...shop, action: i18next.t('action.stop') })],
      ['logs borea', i18next.t('palette.host.logs', borea)],
      ['drain borea', i18next.t('palette.drain', borea)],
      ['gpu', i18next.t('nav.hosts')],
      ['evacuate borea', i18next.t('palette.drain', borea)],
    ] as const) {
      expect((await search(query))[0], query).toBe(title);
    }
  });

  it('opens an instance by its IP address', async () => {
    const { user, search } = await openPalette();
    const web = [...session.pool.getState().pool.instances.values()].flat().find(({ spec }) => spec.name === 'web');
    expect(await search(web?.address ?? 'no address')).toEqual(['web']);
    await user.keyboard('{Enter}');
    expect(session.view.getState().route).toEqual({ page: 'instance', id: web?.id });
  });
});

it('lists pages, then objects, then actions, and the arrow keys cycle through them all', async () => {
  const { user, search } = await openPalette();
  const titles = await search('vm');
  expect(screen.getByRole('listbox')).toHaveTextContent(/^PagesInstances.*Instances, hosts and services.*shop.*ActionsImport VMs.*New instance…/);
  await user.keyboard('{ArrowUp}');
  expect(screen.getByRole('option', { selected: true })).toHaveTextContent(titles.at(-1) ?? 'no result');
  await user.keyboard('{ArrowDown}{Enter}');
  expect(session.view.getState().route).toEqual({ page: 'instances' });
});

it('selects the instance with exactly the typed name, even below a page', async () => {
  const { search } = await openPalette();
  expect((await search('mail')).slice(0, 2)).toEqual(['Settings', 'mail']);
  expect(screen.getByRole('option', { selected: true })).toHaveTextContent(/^mail/);
});

it('finds an instance by its note and its LAN address, and a short word only at the start of a word', async () => {
  const pool = buildPool([{ number: 2, name: 'atlas', gib: 8 }], [{ number: 1, host: 2, name: 'lab-1', mib: 128 }]);
  const instances = pool.instances.map(({ machine, instance }) => ({
    machine,
    instance: { ...instance, lan_address: '192.168.1.115', spec: { ...instance.spec, note: 'Grace' } },
  }));
  const { search } = await openPalette({ pool: { ...pool, instances } });
  for (const query of ['grace', '192.168.1.115']) expect((await search(query))[0], query).toBe('lab-1 (Grace)');
  expect(await search('ace')).toEqual([]);
  expect(screen.getByText(/^No results/)).toBeVisible();
});

it('finds an instance by its tag, with or without the hash sign', async () => {
  const pool = buildPool([{ number: 2, name: 'atlas', gib: 32 }], [{ number: 1, host: 2, name: 'shop', mib: 512 }]);
  const instances = pool.instances.map(({ machine, instance }) => ({ machine, instance: { ...instance, spec: { ...instance.spec, tags: ['prod'] } } }));
  const { search } = await openPalette({ pool: { ...pool, instances } });

  expect(await search('#prod')).toEqual(['shop']);
  expect(await search('prod')).toContain('shop');
});
