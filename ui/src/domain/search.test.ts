import { expect, it } from 'vitest';

import { searchItems } from './search';

const find = (query: string, ...titles: string[]) =>
  searchItems(
    query,
    titles.map((title) => ({ title })),
  ).map(({ title }) => title);

it('returns every item, in order, for an empty query', () => expect(find('  ', 'b', 'a')).toEqual(['b', 'a']));

it('requires every word to match, in any order and case', () => expect(find('TINY stop', 'Start tiny-1', 'Stop tiny-1', 'Stop web')).toEqual(['Stop tiny-1']));

it('matches a word of under four letters only at the start of a word', () => {
  expect(find('ha', 'Share a port', 'Enable HA', 'Shared hardware')).toEqual(['Enable HA', 'Shared hardware']);
  expect(find('iso', 'Hypervisor', 'Upload (ISO)')).toEqual(['Upload (ISO)']);
});

it('matches a longer word anywhere, but prefers whole words and then their start', () =>
  expect(find('port', 'Export', 'Portal', 'Add port')).toEqual(['Add port', 'Portal', 'Export']));

it('matches Chinese words anywhere, and Latin words that follow them', () => {
  expect(find('快照', '创建快照', '备份')).toEqual(['创建快照']);
  expect(find('ha', '启用HA')).toEqual(['启用HA']);
});

it('prefers an exact IP address to a longer one', () => expect(find('10.77.1.1', '10.77.1.12', '10.77.1.1')).toEqual(['10.77.1.1', '10.77.1.12']));

it('ranks a match in the title above one in the keywords', () => {
  const [bySynonym, byTitle] = [{ title: 'Instances', keywords: 'backup' }, { title: 'Backups' }];
  expect(searchItems('backup', [bySynonym, byTitle])).toEqual([byTitle, bySynonym]);
});
