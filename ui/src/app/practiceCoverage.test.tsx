// Operates every control that the practice pool shows, and checks that none needs something that is not modelled.

import { act, fireEvent } from '@testing-library/react';
import { expect, it, vi } from 'vitest';

import { featureOfRoute } from '../domain/platformFeatures';
import { HOST_TABS, INSTANCE_TABS, SECTIONS, type Route } from '../domain/route';
import { createCommandSearch } from '../features/palette/commandSearch';
import { listHostActions } from '../features/palette/hostActions';
import { listInstanceActions } from '../features/palette/instanceActions';
import { listPages } from '../features/palette/pages';
import { listPoolActions } from '../features/palette/poolActions';
import { currentI18n } from '../i18n/useI18n';
import { CommandRefused } from '../platform';
import { openPractice } from '../testing/openPractice';
import { SMALL_POOL } from '../testing/practiceSetups';

const CONTROLS = 'button:not([aria-disabled="true"]), a[href], input[type="checkbox"]';
const UNMODELLED_TERMS = /.{0,40}(?:[Bb]ackup|[Ss]napshot|[Cc]onsole|SSH|IP address|[Rr]ecycle bin|host-runner).{0,30}/;

const labelOf = (control: Element) => control.getAttribute('aria-label') ?? control.closest('label, a, button')?.textContent ?? '';
/** Controls that differ only in their subject behave alike, so one of them is enough. */
const withoutSubject = (label: string) => label.replace(/atlas|borea|cygnus|\b(db|app|lost|web-\d+)\b|\d+/g, '');
const findControls = (scope: string) => [...document.querySelectorAll(`${scope} :is(${CONTROLS})`)];

/** Opens a pool in which cygnus has failed, so that the controls for an unreachable host appear too. */
async function openExplorer() {
  const { platform, practice, session } = await openPractice(SMALL_POOL);
  act(() => {
    practice.apply({ kind: 'create_instance', template: SMALL_POOL.templates[0] ?? expect.fail(), name: 'lost', host: 'cygnus' });
    practice.apply({ kind: 'set_replication', instance: 'lost', replication: { host: 'atlas', every_minutes: 5 } });
    practice.advanceTo(SMALL_POOL.start_s + 60);
    practice.apply({ kind: 'power_off_host', host: 'cygnus' });
  });
  const recording = practice.recording();
  const violations = new Set<string>();
  const commands = new Set<string>();
  let trail = '';

  const call = platform.call.bind(platform);
  platform.call = (name, args) => {
    commands.add(name);
    return call(name, args).catch((thrown: unknown) => {
      if (!(thrown instanceof CommandRefused) || thrown.error.code === 'no_such_endpoint') violations.add(`${trail}: ${String(thrown)}`);
      throw thrown;
    });
  };
  session.view.subscribe(({ route }) => {
    if (!session.supports(featureOfRoute(route))) violations.add(`${trail}: opens ${JSON.stringify(route)}`);
  });

  const perform = async (step: () => void) => {
    act(step);
    await act(vi.dynamicImportSettled);
    const mention = UNMODELLED_TERMS.exec(document.body.textContent);
    if (mention) violations.add(`mentions “${mention[0]}”`);
  };
  const restore = (route: Route) =>
    perform(() => {
      fireEvent.pointerDown(document.body);
      session.view.getState().openDialog(undefined);
      session.simulation.setEnabled(false);
      session.toasts.setState({ toasts: [] });
      if (JSON.stringify(practice.recording()) !== JSON.stringify(recording)) practice.replay(recording);
      session.view.getState().navigate(route);
    });
  const submitDialog = async () => {
    const submit = document.querySelector('dialog button:is([type="submit"], [data-kind="danger"], [data-kind="primary"])');
    if (submit) await perform(() => fireEvent.click(submit));
  };
  const explore = async (name: string, route: Route, ...steps: readonly (() => void)[]) => {
    trail = name;
    await restore(route);
    for (const step of steps) await perform(step);
    await submitDialog();
  };
  return { practice, session, violations, commands, restore, explore };
}

it('no page, tab, button, menu or form uses what is not modelled', async () => {
  const { practice, session, violations, commands, restore, explore } = await openExplorer();
  const { hosts, instances } = practice.store.getState().snapshot;
  const routes: readonly Route[] = [
    ...SECTIONS.map((page) => ({ page })),
    ...hosts.flatMap(({ id }) => HOST_TABS.map((tab): Route => ({ page: 'host', id, tab }))),
    ...instances.flatMap(({ id }) => INSTANCE_TABS.map((tab): Route => ({ page: 'instance', id, tab }))),
  ];
  const seen = new Set<string>();
  for (const route of routes.filter((candidate) => session.supports(featureOfRoute(candidate)))) {
    await restore(route);
    const scope = route.page === 'pool' ? ':is(main, nav, header)' : 'main';
    for (const label of findControls(scope).map(labelOf)) {
      const kind = `${route.page} ${withoutSubject(label)}`;
      if (seen.has(kind) || /^(Back|Forward)$|简体中文/.test(label)) continue;
      seen.add(kind);
      const click = (within: string, text: string) => () => fireEvent.click(findControls(within).find((control) => labelOf(control) === text) ?? document.body);
      await explore(`${route.page} > ${label}`, route, click(scope, label));
      for (const item of findControls('[role="menu"]').map(labelOf))
        await explore(`${route.page} > ${label} > ${item}`, route, click(scope, label), click('[role="menu"]', item));
    }
  }
  expect([...violations]).toEqual([]);
  expect([...commands]).toEqual(
    expect.arrayContaining(['instance_act', 'instance_migrate', 'replica_promote', 'plan_generate', 'service_scale', 'delete_service', 'ha_disable']),
  );
}, 180_000);

it('no palette entry uses what is not modelled', async () => {
  const { session, violations, commands, explore } = await openExplorer();
  const entries = [listPages, listPoolActions, listInstanceActions, listHostActions].flatMap((list) => session.supported(list(session, currentI18n())));
  for (const { title, run } of new Map(entries.map((entry) => [withoutSubject(entry.title), entry])).values()) await explore(title, { page: 'settings' }, run);
  expect([...violations]).toEqual([]);
  expect([...commands]).toEqual(expect.arrayContaining(['instance_create', 'plan_generate']));
  expect(createCommandSearch(session, currentI18n())('console')).toEqual([]);
});
