// The search over the manual's real text.

import { expect, it } from 'vitest';

import { listPages, readPage } from '../plugins/manualSources';
import { createSearch } from './client/search';
import { renderMarkdown } from './markdown';
import { listSearchEntries } from './searchEntries';

const search = createSearch(listPages().flatMap((page) => listSearchEntries(page, renderMarkdown(page, readPage(page), new Map()).sections)));

function topThree(query: string): string[] {
  const { hits } = search(query);
  return hits.slice(0, 3).map(({ entry }) => entry.address);
}

it.each([
  ['port forwarding', 'networking.html#forward-a-port'],
  ['migrating', 'planning.html#migrate-an-instance'],
  ['restore backup', 'restore.html#restore-an-instance'],
  ['delete vm', 'instances.html#stop-reinstall-or-delete-an-instance'],
  ['install', 'installation.html#install-millpond'],
  ['forgot password', 'console.html#reset-a-forgotten-password'],
  ['static ip', 'networking.html#addresses-and-names'],
  ['dark mode', 'console.html#settings'],
  ['adding hosts', 'hosts.html#add-a-host'],
  ['increase disk size', 'storage.html#grow-or-add-a-disk'],
  ['taking snapshots', 'storage.html#take-a-snapshot'],
  ['remove node', 'hosts.html#remove-a-host'],
  ['gpu passthrough', 'hardware.html#pci-and-gpus'],
  ['importing from proxmox', 'images.html#import-from-a-server'],
  ['how do I create a virtual machine?', 'instances.html#create-an-instance'],
  ['change ram', 'hardware.html#change-the-hardware'],
  ['install windows', 'hardware.html#install-windows'],
  ['install ansible', 'automation.html#install-the-ansible-collection'],
  ['how do I back up a vm', 'backups.html#back-up-one-instance-now'],
  ['backup job', 'backups.html#create-a-backup-job'],
  ['clone vm', 'storage.html#clone-an-instance'],
  ['logs', 'troubleshooting.html#collect-logs-and-other-information'],
  ['log in', 'instances.html#log-in-to-an-instance'],
  ['vnc', 'instances.html#log-in-to-an-instance'],
  ['which ports', 'hosts.html#which-ports-to-open'],
  ['smtp', 'monitoring.html#set-the-mail-server'],
  ['migrati', 'planning.html#migrate-an-instance'],
  ['wachdog', 'high-availability.html#watchdog'],
])('finds "%s" among the first three', (query, address) => expect(topThree(query)).toContain(address));

it('ranks the main guides above the pages for one tool', () => {
  expect(topThree('install').filter((address) => /^(ansible|opentofu|cli)\./.test(address))).toEqual([]);
});

it('finds an identifier only where it is written as one', () => {
  const texts = search('MILLPOND_HOST').hits.map(({ entry }) => `${entry.heading} ${entry.text}`.toUpperCase());

  expect(texts).not.toEqual([]);
  expect(texts.filter((text) => !text.includes('MILLPOND_HOST'))).toEqual([]);
});

it('highlights the forms and synonyms that the manual uses', () => {
  expect(search('migrating vms').hits[0]?.words).toEqual(expect.arrayContaining(['migrate', 'migration', 'instance']));
});

it('finds a message that has a name of the reader, and says that the match is partial', () => {
  const message = 'The storage qqzz7 is unavailable. This does not delete its data.';

  expect(topThree(message)).toContain('troubleshooting.html#an-instance-waits-for-its-storage');
  expect([search(message).isPartial, search('storage unavailable').isPartial]).toEqual([true, false]);
});

it('completes a stop word that stands alone', () => expect(search('in').hits).not.toEqual([]));

it.each(['', '?', '<b>(zzzzqq'])('finds nothing for "%s"', (query) => expect(search(query).hits).toEqual([]));
