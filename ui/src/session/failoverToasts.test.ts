import { afterEach, beforeEach, expect, it } from 'vitest';

import type { Instance } from '../api/generated/contract';
import { initI18n } from '../i18n';
import { SCENES } from '../platform/testing/scenes';
import { TEST_SETTINGS, ScriptedPlatform } from '../platform/testing/scripted';
import { startSession, type Session } from '.';

let session: Session | undefined;
beforeEach(() => initI18n('en'));
afterEach(() => session?.dispose());

/** Maps every instance through `before`, then through `after`, and returns the toasts caused by that transition. */
function toastsAfter(before: (instance: Instance) => Instance, after: (instance: Instance) => Instance): readonly unknown[] {
  const scene = SCENES['ha_enabled']?.() ?? { version: 0, machines: [], instances: [] };
  const snapshot = { ...scene, instances: scene.instances.map((placed) => ({ ...placed, instance: before(placed.instance) })) };
  session = startSession(new ScriptedPlatform({ pool: snapshot }), TEST_SETTINGS, { settings: TEST_SETTINGS, templates: [], picture: snapshot, version: '' });
  session.pool.setState(({ pool }) => ({
    pool: { ...pool, instances: new Map([...pool.instances].map(([host, instances]) => [host, instances.map(after)])) },
  }));
  return session.toasts.getState().toasts.map(({ body }) => body);
}

const withoutFailover = (instance: Instance): Instance => {
  const { recovered, ...rest } = instance;
  return recovered ? rest : instance;
};
const withFailover = (instance: Instance): Instance => ({
  ...instance,
  recovered: { from: 'lost', at: '2026-01-31T08:05:00Z', copied_at: '2026-01-31T08:00:00Z' },
});
const firstOnly = (transform: (instance: Instance) => Instance) => {
  let isDone = false;
  return (instance: Instance) => {
    if (isDone) return instance;
    isDone = true;
    return transform(instance);
  };
};

it('reports a new failover once and ignores failovers from before startup', () => {
  expect(toastsAfter(withoutFailover, firstOnly(withFailover))).toHaveLength(1);
  session?.dispose();
  expect(toastsAfter(withFailover, withFailover)).toEqual([]);
});

it('does not report the failover again after the instance is reinstalled', () => {
  const reinstalled = ({ recovered, ...instance }: Instance): Instance => ({
    ...instance,
    id: 'anew',
    ...(recovered && { recovered: { ...recovered, is_reset: true } }),
  });
  expect(toastsAfter(withFailover, firstOnly(reinstalled))).toEqual([]);
});

it('includes the instance’s new address after a failover', () => {
  const withPortForward = (instance: Instance): Instance => ({ ...withFailover(instance), ports: [{ guest: 80, host: 8080, open: true }] });
  const [body] = toastsAfter(withoutFailover, firstOnly(withPortForward));
  expect(body).toMatchObject({ message: { key: 'ha.recovered.toast.reached' } });
  expect(JSON.stringify(body)).toContain(':8080');
});

it('reports a port forward that was reassigned because its port was in use', () => {
  const renumbered = (instance: Instance): Instance => ({
    ...instance,
    ports: [{ guest: 80, host: 20_080 }],
    ports_given_up: [{ guest: 80, host: 8080 }],
  });
  expect(
    toastsAfter(
      withoutFailover,
      firstOnly((instance) => renumbered(withoutFailover(instance))),
    ).at(0),
  ).toMatchObject({
    message: { key: 'ha.port_reassigned', values: { taken: 8080, port: 20_080 } },
  });
  session?.dispose();
  expect(toastsAfter(renumbered, renumbered)).toEqual([]);
});

it('combines several failovers in one toast and names instances as the map does', () => {
  const bodies = toastsAfter(withoutFailover, (instance) => withFailover({ ...instance, spec: { ...instance.spec, note: `pupil of ${instance.spec.name}` } }));
  expect(bodies).toMatchObject([{ message: { key: 'ha.recovered.several' } }]);
  expect(JSON.stringify(bodies)).toContain('pupil of ');
});
