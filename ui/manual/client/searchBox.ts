// The search field in the header, and its list of results.

import { createSearch, type Search, type SearchEntry, type SearchHit, type SearchResult } from './search';

declare global {
  interface Window {
    /** Set by `search-text.js`. */
    manualSearchEntries?: readonly SearchEntry[];
  }
}

const RESULTS_MAX = 20;
const EXCERPT_LENGTH = 170;
/** How many characters of an excerpt may precede the first match. */
const EXCERPT_LEAD = 50;

const root = document.documentElement.dataset['root'] ?? '.';

export function startSearchBox(): void {
  const field = document.querySelector<HTMLInputElement>('#search-field');
  const panel = document.getElementById('search-panel');
  const status = document.getElementById('search-status');
  const list = document.getElementById('search-results');
  if (!field || !panel || !status || !list) return;

  // The text is over a megabyte, so only a reader who searches loads it.
  let loading: Promise<Search> | undefined;

  const update = async () => {
    panel.hidden = field.value.trim() === '';
    loading ??= loadSearch();

    try {
      const search = await loading;
      const result = search(field.value);

      status.textContent = describeResult(result);
      list.replaceChildren(...result.hits.slice(0, RESULTS_MAX).map(renderHit));
    } catch {
      loading = undefined;
      status.textContent = 'Cannot load the search. Check the connection, then type again.';
    }
  };

  const onKey = (event: KeyboardEvent) => {
    const stops: HTMLElement[] = [field, ...list.querySelectorAll('a')];
    const position = stops.findIndex((stop) => stop === document.activeElement);
    const isShortcut = (event.key === '/' && position !== 0) || (event.key === 'k' && (event.ctrlKey || event.metaKey));

    if (isShortcut) {
      event.preventDefault();
      focusSearchField();
    }
    if (position < 0 || panel.hidden || event.isComposing) return;

    if (event.key === 'ArrowDown' || event.key === 'ArrowUp') {
      event.preventDefault();
      stops[position + (event.key === 'ArrowDown' ? 1 : -1)]?.focus();
    } else if (event.key === 'Enter' && position === 0) {
      stops[1]?.click();
    } else if (event.key === 'Escape') {
      field.focus();
      panel.hidden = true;
    }
  };

  // A result on the same page does not load a new one, so every click closes the list.
  const closeUnlessInField = ({ target }: Event) => {
    if (target !== field) panel.hidden = true;
  };

  status.textContent = 'Searching…';
  field.addEventListener('focus', () => void update());
  field.addEventListener('input', () => void update());
  document.addEventListener('keydown', onKey);
  document.addEventListener('click', closeUnlessInField);
}

export function focusSearchField(): void {
  const field = document.querySelector<HTMLInputElement>('#search-field');

  field?.focus();
  field?.select();
}

function loadSearch(): Promise<Search> {
  return new Promise((resolve, reject) => {
    const script = document.createElement('script');
    script.src = `${root}/search-text.js`;
    script.onload = () => resolve(createSearch(window.manualSearchEntries ?? []));
    script.onerror = () => reject(new Error(`cannot load ${script.src}`));
    document.head.append(script);
  });
}

function describeResult({ hits: { length: count }, isPartial }: SearchResult): string {
  if (count === 0) return 'Nothing found. Try fewer or other words, in English.';
  if (isPartial) return 'No section has all of these words. These have some of them.';
  if (count > RESULTS_MAX) return `The best ${RESULTS_MAX} of ${count} sections`;
  return count === 1 ? '1 section' : `${count} sections`;
}

function renderHit({ entry, words }: SearchHit): HTMLElement {
  // Words have only letters, digits and underscores, so they need no escaping.
  const pattern = new RegExp(`(?<![a-z0-9])(${words.join('|')})(?![a-z0-9])`, 'i');
  const place = entry.heading === entry.title ? entry.title : `${entry.title} › ${entry.heading}`;

  const link = document.createElement('a');
  link.href = `${root}/${entry.address}`;
  link.append(highlight('b', place, pattern), highlight('span', excerptOf(entry.text, pattern), pattern));

  const item = document.createElement('li');
  item.append(link);
  return item;
}

function excerptOf(text: string, pattern: RegExp): string {
  const matchAt = text.search(pattern);
  const start = matchAt <= EXCERPT_LEAD ? 0 : text.lastIndexOf(' ', matchAt - EXCERPT_LEAD) + 1;
  const end = text.indexOf(' ', start + EXCERPT_LENGTH);

  return `${start > 0 ? '…' : ''}${end < 0 ? text.slice(start) : `${text.slice(start, end)}…`}`;
}

function highlight(tag: 'b' | 'span', text: string, pattern: RegExp): HTMLElement {
  const element = document.createElement(tag);

  // The pattern has one group, so every second part is a match.
  for (const [index, part] of text.split(pattern).entries()) {
    element.append(index % 2 === 0 ? part : Object.assign(document.createElement('mark'), { textContent: part }));
  }
  return element;
}
