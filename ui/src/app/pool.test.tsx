// The Pool page: what needs attention, the summary tiles and the template dock.

import { act, screen, waitFor, within } from '@testing-library/react';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import { initI18n } from '../i18n';
import { buildPool, fixtureId, TEMPLATES, TINY } from '../platform/testing/scenes';
import type { Session } from '../session';
import { openScene } from '../testing/openScene';

let session: Session;

function setup(...scene: Parameters<typeof openScene>) {
  const app = openScene(...scene);
  session = app.session;
  return app;
}

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

const ATLAS = { number: 2, name: 'atlas', gib: 64 };

const findAttention = async () => within(await screen.findByRole('region', { name: 'Needs attention' }));

async function findItem(title: string | RegExp) {
  const heading = await (await findAttention()).findByText(title, { selector: 'b' });
  return within(heading.closest('li') ?? heading);
}

describe('“Needs attention”', () => {
  it('lists the most urgent alert first, and leads to its object', async () => {
    const { user } = setup('seven');
    const refused = await findItem('Cannot connect to eos');
    const titles = (await findAttention()).getAllByRole('listitem').map((item) => item.querySelector('b')?.textContent);
    expect(titles.slice(0, 3)).toEqual(['Cannot connect to eos', 'dione is unreachable', 'probe has failed']);
    expect(refused.getByText(/host key of eos:22 has changed/)).toBeVisible();
    await user.click((await findItem('probe has failed')).getByRole('button', { name: 'Open instance' }));
    expect(await screen.findByRole('heading', { name: 'probe' })).toBeVisible();
  });

  it('is counted in the header, which leads back to it even if it is hidden', async () => {
    const { user } = setup('seven');
    await user.click(screen.getByRole('button', { name: 'Hide details' }));
    await user.click(screen.getByRole('link', { name: 'Settings' }));
    await user.click(await screen.findByRole('button', { name: /^\d alerts$/ }));
    await findItem('dione is unreachable');
  });

  it('offers to fail over the replicated instances of an unreachable host', async () => {
    const { user } = setup('replicated');
    await user.click((await findItem('atlas is unreachable')).getByRole('button', { name: 'Fail over instances…' }));
    expect(session.view.getState().dialog).toEqual({ kind: 'manual_failover', host: fixtureId(2) });
  });

  it('sends a full disk to the Storage page, and does not call a suspended host unreachable', async () => {
    const { user } = setup('host_problems');
    await findItem('dione: suspended');
    expect(screen.queryByText('dione is unreachable')).toBeNull();
    await user.click((await findItem(/^eos: Disk almost full/)).getByRole('button', { name: 'View storage' }));
    expect(session.view.getState().route).toEqual({ page: 'storage' });
  });

  it('reports lost quorum, as the HA tile does', async () => {
    setup('no_quorum');
    expect((await findItem('The cluster has lost quorum')).getByRole('button', { name: 'View HA status' })).toBeVisible();
    expect(screen.getByText('No quorum')).toBeVisible();
  });

  it('reports a failed backup, as the Backups tile does', async () => {
    // The scripted backups of `nvr` fail.
    setup('one', { pool: buildPool([ATLAS], [{ number: 1, host: 2, name: 'nvr', mib: 128, snapshots: [] }]) });
    expect((await findItem('Backup of nvr failed')).getByRole('button', { name: 'View backups' })).toBeVisible();
    expect(screen.getByText('1 failed')).toBeVisible();
  });

  it('shows the first alerts of many, and the rest on request', async () => {
    const failed = Array.from({ length: 11 }, (_, index) => ({ number: index + 1, host: 2, name: `vm-${String(index)}`, mib: 128, state: 'failed' as const }));
    const { user } = setup('one', { pool: buildPool([ATLAS], failed) });
    const attention = await findAttention();
    await user.click(await attention.findByRole('button', { name: 'Show 3 more' }));
    expect(attention.getAllByRole('listitem')).toHaveLength(11);
  });

  it('claims that there are no alerts only while the app is connected', async () => {
    const { platform } = setup('one');
    await findItem('No alerts');
    act(() => platform.disconnect());
    await findItem(/^Disconnected/);
    expect(screen.queryByText('No alerts')).toBeNull();
  });
});

it('offers a single host neither simulation, rebalancing nor HA', async () => {
  setup('one');
  await screen.findByRole('meter', { name: 'Memory allocated' });
  expect(screen.queryByRole('button', { name: /^(Simulate|Rebalance)$/ })).toBeNull();
  expect(screen.queryByRole('link', { name: 'High availability' })).toBeNull();
});

describe('the template dock', () => {
  const cardIds = () =>
    [...screen.getByRole('navigation', { name: 'Templates' }).querySelectorAll('[data-template-id]')].map((card) => card.getAttribute('data-template-id'));

  it('shows the most used templates, then the user’s own, and the rest with the stacks under “All”', async () => {
    const custom = { ...TINY, id: 'custom', title: 'Custom', spec: { ...TINY.spec, memory_mib: 300 } };
    const popular = { ...TINY, id: 'popular', spec: { ...TINY.spec, memory_mib: 700 } };
    const pool = buildPool([ATLAS], [{ number: 1, host: 2, name: 'web', mib: 700 }]);
    const { user } = setup('one', { pool, templates: [...TEMPLATES, custom, popular] });
    await waitFor(() => expect(cardIds()).toEqual(['popular', 'custom', 'tiny-linux', 'tiny-linux-large']));
    await user.click(await screen.findByRole('button', { name: 'All 10' }));
    expect(cardIds()).toEqual([...TEMPLATES.map(({ id }) => id), 'custom', 'popular', 'shop', 'postgresql', 'spark', 'kubernetes']);
  });
});
