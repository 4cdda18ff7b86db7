import { expect, it } from 'vitest';

import type { Site } from '../plugins/manualSources';
import { renderMarkdown } from './markdown';

it.each([
  ['openapi.json', 'openapi.json', '&quot;openapi&quot;'],
  ['../integrations/prometheus/alerts.yml', 'alerts.yml', 'groups:'],
])('shows %s in a page that has the way back', (href, name, excerpt) => {
  const site: Site = new Map();
  const { html } = renderMarkdown('automation.md', `[file](${href})`, site);
  const page = String(site.get(`files/${name}.html`));

  expect(html).toContain(`href="files/${name}.html"`);
  expect([excerpt, 'id="history-back"', 'src="../manual.js"'].filter((part) => !page.includes(part))).toEqual([]);
});

it('offers a JSON file for download', () => {
  const site: Site = new Map();
  renderMarkdown('automation.md', '[file](examples/day.json)', site);

  expect(site.get('files/day.json.html')).toContain('<a href="day.json" download>');
  expect(site.has('files/day.json')).toBe(true);
});

it('divides a long file into blocks', () => {
  const site: Site = new Map();
  renderMarkdown('automation.md', '[file](openapi.json)', site);

  expect(String(site.get('files/openapi.json.html')).split('<code>').length).toBeGreaterThan(50);
});
