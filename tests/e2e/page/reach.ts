/**
 * The controls that nobody can press, each with the reason. Runs in the page.
 *
 * A control is brought into sight as the Tab key would, by scrolling only what people can scroll, and is then asked for at its middle and near
 * its edges: something else that answers there lies over it.
 */
export function unreachable(): string[] {
  const CONTROLS = 'button, a[href], input, select, textarea, summary, [role="option"], [role="button"]';
  /** How far inside an edge it is looked, in CSS pixels. */
  const EDGE_PX = 4;
  const modal = [...document.querySelectorAll<HTMLElement>('dialog[open], [role="menu"]')].at(-1);
  const within = modal ?? document;
  const found: string[] = [];
  // WebKit scrolls it then for a control that gets the focus, and nobody scrolls it back.
  if (document.documentElement.scrollHeight > innerHeight) found.push('the page is longer than the window');
  for (const control of within.querySelectorAll<HTMLElement>(CONTROLS)) {
    if (!control.checkVisibility({ visibilityProperty: true }) || control.closest('.visually-hidden, .xterm-helpers')) continue;
    const why = problem(control);
    if (why !== undefined) found.push(`${nameOf(control)} ${why}`);
  }
  return found;

  function problem(control: HTMLElement): string | undefined {
    control.scrollIntoView({ block: 'nearest', inline: 'nearest' });
    for (let around = control.parentElement; around; around = around.parentElement) {
      const { overflowX, overflowY } = getComputedStyle(around);
      // What is merely cut off is scrolled by scripts, and by nobody else.
      const cut = (overflowX !== 'auto' && around.scrollLeft !== 0) || (overflowY !== 'auto' && around.scrollTop !== 0);
      if (!cut) continue;
      around.scrollTo(0, 0);
      return 'is cut off';
    }
    const { left, top, right, bottom, width, height } = control.getBoundingClientRect();
    // Scrolling goes by whole pixels.
    if (left < -1 || top < -1 || right > innerWidth + 1 || bottom > innerHeight + 1) return 'is outside the window';
    // A machine lies beneath its instances: what they leave of it is its own.
    if (control.dataset['mapStop'] === 'machine') return undefined;
    const [x, y] = [(left + right) / 2, (top + bottom) / 2];
    const inset = { x: Math.min(EDGE_PX, width / 3), y: Math.min(EDGE_PX, height / 3) };
    const spots = [
      [x, y],
      [left + inset.x, y],
      [right - inset.x, y],
      [x, top + inset.y],
      [x, bottom - inset.y],
    ] as const;
    for (const [at, down] of spots) {
      const there = document.elementFromPoint(at, down);
      // A press on a field's label is one on the field; a notice leaves by itself.
      const answers = !there || control.contains(there) || there.closest('label')?.control === control;
      if (!answers && !there.closest('[role="alert"], [role="status"]')) return `lies beneath ${nameOf(there)}`;
    }
    return undefined;
  }

  function nameOf(element: Element): string {
    const words = element.getAttribute('aria-label') ?? element.textContent.trim();
    const called = words || element.closest('label, [aria-label]')?.textContent.trim() || element.getAttribute('class') || '';
    return `${element.tagName.toLowerCase()} “${called.slice(0, 50)}”`;
  }
}
