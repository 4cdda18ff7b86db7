import { afterEach, beforeEach, expect, it, vi } from 'vitest';

import { createHttpPlatform } from './http';

/** A tab as a browser opens it: with an opener, and with a copy of that opener's `sessionStorage`. */
class FakeTab {
  closed = false;
  /** What the tab's next page gets as its `opener`. */
  realOpener: unknown = window;
  sessionStorage = new Map([['token', 'secret']]);
  location = { href: 'about:blank', assign: (url: string) => void (this.location.href = url) };
}

/** Behaves as in Chromium, where the setter replaces itself with a plain property. */
const OPENER_PROPERTY = {
  configurable: true,
  set(this: FakeTab, value: unknown) {
    this.realOpener = value;
    Object.defineProperty(this, 'opener', { value, writable: true, configurable: true });
  },
};
Object.defineProperty(FakeTab.prototype, 'opener', OPENER_PROPERTY);
Object.defineProperty(window, 'opener', OPENER_PROPERTY);

const tabs = new Map<string, FakeTab>();
const { openManual } = createHttpPlatform('token');

beforeEach(() => {
  vi.stubGlobal('open', (_url: string, name: string) => {
    const existing = tabs.get(name);
    const tab = existing && !existing.closed ? existing : new FakeTab();

    tabs.set(name, tab);
    return Object.assign(tab, { realOpener: window });
  });
});

afterEach(() => {
  for (const tab of tabs.values()) tab.closed = true;
  tabs.clear();
  vi.unstubAllGlobals();
});

async function openFirstTab(): Promise<FakeTab> {
  await openManual?.('hosts.html');

  const [tab] = tabs.values();
  if (!tab) throw new Error('no tab was opened');
  return tab;
}

it('shows every section in the same tab', async () => {
  const tab = await openFirstTab();
  await openManual?.('storage.html#see-what-uses-the-space');

  expect([tabs.size, tab.location.href]).toEqual([1, `${location.origin}/manual/storage.html#see-what-uses-the-space`]);
});

it('leaves the tab neither the console nor its session', async () => {
  const tab = await openFirstTab();
  expect([tab.realOpener, tab.sessionStorage.size]).toEqual([null, 0]);

  await openManual?.('storage.html');
  expect(tab.realOpener).toBeNull();
});

it.each<[string, (tab: FakeTab) => unknown]>([
  ['is closed', (tab) => (tab.closed = true)],
  ['shows a console', (tab) => (tab.location.href = `${location.origin}/`)],
  [
    'shows another site',
    (tab) =>
      Object.defineProperty(tab.location, 'href', {
        get: () => {
          throw new DOMException('cross-origin', 'SecurityError');
        },
      }),
  ],
])('opens another tab if the first %s', async (_, leaveManual) => {
  const tab = await openFirstTab();
  leaveManual(tab);
  await openManual?.('storage.html');

  expect([tabs.size, tab.realOpener]).toEqual([2, null]);
});
