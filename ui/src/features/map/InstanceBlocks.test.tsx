import { act, screen, waitFor } from '@testing-library/react';
import { afterEach, beforeEach, expect, it } from 'vitest';

import { initI18n } from '../../i18n';
import { fixtureId, buildPool } from '../../platform/testing/scenes';
import type { Session } from '../../session';
import { openScene } from '../../testing/openScene';

let session: Session;

beforeEach(() => initI18n('en'));
afterEach(() => session.dispose());

/**
 * Renders two hosts with the given instances and returns the first host's blocks. Instances named `tiny*` get the
 * note 张敏.
 */
async function renderBlocks(instances: Parameters<typeof buildPool>[1]) {
  const peers = [{ machine: fixtureId(70), name: 'other', state: 'up' as const }];
  const baseSnapshot = buildPool(
    ['atlas', 'borea'].map((name, index) => ({ number: 2 + index, name, gib: 8, clusterPeers: peers })),
    instances,
  );
  const instancesWithNotes = baseSnapshot.instances.map(({ machine: host, instance }) => ({
    machine: host,
    instance: instance.spec.name.startsWith('tiny') ? { ...instance, spec: { ...instance.spec, note: '张敏' } } : instance,
  }));
  ({ session } = openScene('two', { pool: { ...baseSnapshot, instances: instancesWithNotes } }));
  await screen.findAllByRole('button', { name: /, on atlas/ });
  return [...document.querySelectorAll<HTMLElement>(`[data-machine-id="${fixtureId(2)}"] [data-map-stop="block"]`)];
}

const SHARED_NOTE_INSTANCES = ['tiny-03', 'tiny-30'].map((name, number) => ({ number, host: 2, name, mib: 128 }));

it('adds the same suffixes to instances that share a note and to their orphans', async () => {
  const orphans = SHARED_NOTE_INSTANCES.map(({ number, name, ...rest }) => ({ ...rest, number: number + 2, name: `${name}-before`, left_of: name }));
  const labels = (await renderBlocks([...SHARED_NOTE_INSTANCES, ...orphans])).map((block) => block.querySelector('[data-wraps="true"]')?.textContent);
  expect(labels.sort()).toEqual(['orphan 张敏-03', 'orphan 张敏-30', '张敏-03', '张敏-30']);
});

it('gives a ghost the same label as its block', async () => {
  const [block] = await renderBlocks(SHARED_NOTE_INSTANCES);
  act(() => session.simulation.setEnabled(true));
  act(() => session.simulation.setDestination(block?.dataset['instanceId'] ?? '', fixtureId(3)));
  await waitFor(() => expect(document.querySelector('[data-simulated="true"]')).toHaveTextContent(/^张敏-03$/));
});

it('orders equal-sized blocks by name, both on screen and for the arrow keys', async () => {
  const blocks = await renderBlocks(['web-3', 'web-12', 'web-9'].map((name, number) => ({ number, host: 2, name, mib: 128 })));
  const positionOf = ({ style }: HTMLElement) => parseFloat(style.bottom) * 1000 + parseFloat(style.left);
  expect(blocks.map(({ dataset }) => dataset['instanceName'])).toEqual(['web-3', 'web-9', 'web-12']);
  expect(blocks.map(positionOf)).toEqual(blocks.map(positionOf).sort((a, b) => a - b));
});
