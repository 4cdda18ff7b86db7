// Vitest setup: timeouts, and stubs for browser APIs that jsdom lacks.

import '@testing-library/jest-dom/vitest';
import { cleanup, configure } from '@testing-library/react';
import { afterEach, vi } from 'vitest';

afterEach(cleanup);
afterEach(() => {
  sessionStorage.clear();
  localStorage.clear();
});

configure({
  // Panels are loaded lazily, which can be slow on a busy computer.
  asyncUtilTimeout: 20_000,
  // The default appends the whole DOM, which is then printed for every failed attempt of `findBy` and `waitFor`.
  getElementError: (message) => new Error(message ?? undefined),
});

// Queries by role ask for the style of every element, which jsdom is slow to compute. No style sheet is loaded, so an element's
// own tag and attributes determine its style.
const STYLING_ATTRIBUTES = ['style', 'hidden', 'open', 'popover', 'type'];
const computeStyle = window.getComputedStyle.bind(window);
const computedStyles = new Map<string, CSSStyleDeclaration>();
window.getComputedStyle = (element) => {
  const key = JSON.stringify([element.tagName, ...STYLING_ATTRIBUTES.map((name) => element.getAttribute(name))]);
  const style = computedStyles.get(key) ?? computeStyle(element.cloneNode() as Element);
  computedStyles.set(key, style);
  return style;
};

// Pool updates and focus changes wait for a frame. Every awaited query or user event yields to the timers, so with frames that
// take no time, they come before a test's next step on any computer.
window.requestAnimationFrame = (callback) => window.setTimeout(() => callback(performance.now()));
window.cancelAnimationFrame = (frame) => window.clearTimeout(frame);

// The real terminal needs a browser. It loads lazily, so it would fail only the tests that happen to show a console for long enough.
vi.mock('../features/console/terminal', () => ({
  openTerminal: () => Object.fromEntries(['write', 'clear', 'setDarkTheme', 'setFontSize', 'focus', 'dispose', 'paste'].map((name) => [name, vi.fn()])),
}));

// jsdom implements none of these.
window.matchMedia = (query) =>
  ({ matches: false, media: query, addEventListener: () => undefined, removeEventListener: () => undefined }) as unknown as MediaQueryList;
Element.prototype.scrollIntoView = () => undefined;
Element.prototype.setPointerCapture = () => undefined;
HTMLDialogElement.prototype.showModal = function showModal() {
  this.open = true;
};
HTMLDialogElement.prototype.close = function close() {
  this.open = false;
};
HTMLElement.prototype.showPopover = () => undefined;
HTMLElement.prototype.hidePopover = () => undefined;
// jsdom has no layout, so there is no hit testing and no element is ever resized.
document.elementFromPoint = () => null;
window.ResizeObserver = class {
  observe = () => undefined;
  unobserve = () => undefined;
  disconnect = () => undefined;
};
