import { describe, expect, it } from 'vitest';

import { findBrokenLinks, hasAddress } from '../../plugins/brokenLinks';
import { createAnchorNamer, listPages, readPage, resolveLink } from '../../plugins/manualSources';
import { renderPlainManual } from '../../plugins/plainManual';
import { listManualAddresses, MANUAL_BY_PROBLEM, manualAddressOf } from './manual';

describe('the plain edition', () => {
  const site = renderPlainManual();

  it('has every section that the console links to', () => {
    expect(listManualAddresses().filter((address) => !hasAddress(site, address))).toEqual([]);
  });

  it('has no broken link', () => expect(findBrokenLinks(site)).toEqual([]));

  it('takes no comment in a code block for a heading', () => {
    expect(readPage('teaching.md')).toContain('\n## Predict\n');
    expect(hasAddress(site, 'teaching.html#predict')).toBe(false);
  });
});

it('lists every page on the contents page', () => {
  const contents = readPage('README.md') + readPage('decisions/README.md');
  const unlisted = listPages().filter((page) => page !== 'README.md' && !contents.includes(`${page.replace(/^decisions\/(?=\d)/, '')})`));

  expect(unlisted).toEqual([]);
});

it('leads from an unavailable storage to its remedies', () => {
  const [, rest = ''] = readPage('storage.md').split('\n### Unavailable storage\n');
  const [section] = rest.split('\n#');

  expect(MANUAL_BY_PROBLEM.storage_lost).toBe('storage.html#unavailable-storage');
  expect(section).toContain('| Cause | Remedy |');
});

it('finds links to a missing page or anchor', () => {
  const site = new Map([
    ['a.html', '<h2 id="here"></h2><a href="#here"></a><a href="#gone"></a>'],
    ['sub/b.html', '<a href="../a.html#here"></a><img src="a.png">'],
  ]);

  expect(findBrokenLinks(site)).toEqual(['a.html: #gone', 'sub/b.html: a.png']);
});

it('names anchors as GitHub does', () => {
  const headings = ["An instance's history", '`millpond_image`', 'N+1 check', 'Release 0.3.0', 'API', 'API'];

  expect(headings.map(createAnchorNamer())).toEqual(['an-instances-history', 'millpond_image', 'n1-check', 'release-030', 'api', 'api-1']);
});

it('includes a linked file from outside the manual, and only names a page for developers', () => {
  expect(resolveLink('prometheus.md', '../integrations/prometheus/alerts.yml')).toMatchObject({ kind: 'attachment', href: 'files/alerts.yml.html' });
  expect(resolveLink('README.md', '../../.github/CONTRIBUTING.md')).toEqual({ kind: 'repository', path: '.github/CONTRIBUTING.md' });
  expect(() => resolveLink('README.md', 'gone.md')).toThrow('README.md links to gone.md, which does not exist');
});

it('follows the tab or panel of a route', () => {
  expect(manualAddressOf({ page: 'instance', id: 'a' })).toBe('instances.html');
  expect(manualAddressOf({ page: 'instance', id: 'a', tab: 'snapshots' })).toBe('storage.html#take-a-snapshot');
  expect(manualAddressOf({ page: 'pool', panel: 'import' })).toBe('images.html#import-vms');
  expect(manualAddressOf({ page: 'users', id: 'class-a' })).toBe('teaching.html#teach');
});
