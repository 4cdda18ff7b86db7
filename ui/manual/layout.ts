// The frame around each page: the header with the search, the list of pages, and the page's own outline.

import { posix } from 'node:path';

import { escapeHtml, htmlPathOf, readPage, readVersion } from '../plugins/manualSources';
import type { Section } from './markdown';

/** A heading of the contents page, with the pages in the table below it. */
export interface Chapter {
  readonly title: string;
  readonly pages: readonly { readonly title: string; readonly page: string }[];
}

/** Reads the chapters from the contents page, so that there is only one list to maintain. */
export function readChapters(): Chapter[] {
  const [, ...parts] = readPage('README.md').split(/^## /m);

  const chapters = parts.map((part) => ({
    title: part.slice(0, part.indexOf('\n')),
    pages: [...part.matchAll(/^\| \[(.+?)\]\(([\w-][\w/-]*\.md)\)/gm)].map(([, title = '', page = '']) => ({ title, page })),
  }));

  return chapters.filter(({ pages }) => pages.length > 0);
}

/** Returns a complete page. It has no inline script, because the console's content security policy applies to it. */
export function renderLayout(page: string, content: string, sections: readonly Section[], chapters: readonly Chapter[]): string {
  const root = posix.relative(posix.dirname(page), '.') || '.';
  const title = page === 'README.md' ? 'Millpond manual' : `${sections[0]?.heading ?? page} · Millpond manual`;

  return `<!doctype html>
<html lang="en" data-root="${root}">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${escapeHtml(title)}</title>
<link rel="stylesheet" href="${root}/manual.css">
<script src="${root}/manual.js"></script>
</head>
<body>
<a class="skip" href="#page-content">Skip to the text</a>
<header>
<a class="home" href="${root}/index.html">Millpond <span>${readVersion()} manual</span></a>
<button id="history-back" type="button" hidden>‹ Back</button>
<div class="search" role="search">
<input id="search-field" type="search" placeholder="Search the manual" aria-label="Search the manual" autocomplete="off" spellcheck="false">
<div id="search-panel" hidden><p id="search-status" role="status"></p><ol id="search-results" aria-label="Search results"></ol></div>
</div>
</header>
<nav class="pages" aria-label="Pages">${chapters.map((chapter) => renderChapter(chapter, page, root)).join('')}</nav>
<main id="page-content">
${content}</main>
${renderOutline(sections)}
</body>
</html>
`;
}

function renderChapter({ title, pages }: Chapter, currentPage: string, root: string): string {
  const items = pages.map(({ title, page }) => {
    const current = page === currentPage ? ' aria-current="page"' : '';
    return `<li><a href="${root}/${htmlPathOf(page)}"${current}>${escapeHtml(title)}</a></li>`;
  });

  return `<b>${escapeHtml(title)}</b><ul>${items.join('')}</ul>`;
}

function renderOutline(sections: readonly Section[]): string {
  const items = sections
    .filter(({ level }) => level === 2 || level === 3)
    .map(({ level, anchor, heading }) => `<li data-level="${level}"><a href="#${anchor}">${escapeHtml(heading)}</a></li>`);

  return items.length < 2 ? '' : `<nav class="outline" aria-label="On this page"><b>On this page</b><ul>${items.join('')}</ul></nav>`;
}
