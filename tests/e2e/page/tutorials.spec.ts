// Walks the three parts of the tutorial by their labels, on scripted pools.

import { expect } from '@playwright/test';

import { followTutorial } from '../support/tutorial.ts';

followTutorial('Your first VM', {
  'Open the app': async (reader) => {
    await reader.load('one');
    await reader.see('Pool', 'This computer');
  },
  'Start an instance': async (reader) => {
    await reader.load('one');
    await reader.see('This computer');
    await reader.drag('Tiny Linux', 'This computer');
    await reader.openInstance('tiny-1');
  },
  'Use the console and the web server': async (reader) => {
    await reader.load('infrastructure');
    await reader.openInstance('wiki');
    await reader.choose('Open console', 'Overview');
    await reader.see('Port forwards');
    await reader.choose('Open');
  },
  'Take a snapshot and roll back': async (reader) => {
    await reader.load('infrastructure');
    await reader.openInstance('wiki');
    await reader.choose('Snapshot…');
    await reader.field('Name').fill('version-1');
    await reader.choose('Take snapshot', 'Console', 'Snapshots', 'Roll back…', 'Roll back', 'Overview', 'Open');
  },
  'Start Debian and log in over SSH': async (reader) => {
    await reader.load('snapshots');
    await reader.see('Pool', 'This computer');
    await reader.choose('All');
    // This title comes from the image catalogue, which a scripted pool does not have.
    reader.usedLabels.add('Debian 13');
    await reader.find('New instance');
    await reader.page.keyboard.press('Escape');
    await reader.openInstance('web');
    await reader.see('Log in');
    await reader.find('Copy');
  },
  'Delete the instances': async (reader) => {
    await reader.load('snapshots');
    await reader.openInstance('web');
    await reader.choose('Shut down', 'More', 'Delete', 'Delete instance', 'Instances', 'Recycle bin');
  },
});

followTutorial('A three-host pool', {
  'Add the hosts': async (reader) => {
    await reader.load('one');
    await reader.see('Pool', 'This computer');
    await reader.page.evaluate(() => stage.scriptInstallation());
    await reader.choose('Add host');
    await reader.page.getByLabel('Host', { exact: true }).fill('admin@atlas');
    await reader.choose('Connect', 'Trust host key');
    await reader.page.getByLabel(/password/i).fill('secret');
    await reader.choose('Install', 'Done');
  },
  'Join the cluster network': async (reader) => {
    await reader.load('two');
    await reader.see('This computer');
    await reader.load('cluster_network');
    await reader.choose('Network');
    await reader.see('Cluster network');
    await reader.choose('Join cluster network…', 'Join hosts', 'Done');
  },
  'Set a virtual IP': async (reader) => {
    await reader.load('rack');
    await reader.choose('Network', 'Set virtual IP…');
    await reader.field('IP address').fill('192.168.1.250');
    await reader.choose('Set virtual IP');
  },
  'Start a web server': async (reader) => {
    await reader.load('two');
    await reader.see('Pool');
    await reader.drag('Tiny Linux', 'atlas');
    await reader.openInstance('tiny-1');
    await reader.choose('Open console', 'Network');
    await reader.page.getByRole('row', { name: /^80/ }).getByRole('button').last().click();
    await reader.choose('Edit port forward…');
    await reader.select('Access', 'LAN: only local networks');
    await reader.choose('Save');
    await reader.see('Listens on');
  },
  'Migrate the instance': async (reader) => {
    await reader.load('office');
    await reader.openInstance('wiki');
    await reader.choose('Migrate…');
    await expect(reader.field('Target host')).toBeVisible();
    await reader.choose('Migrate');
  },
  'Create a backup job': async (reader) => {
    await reader.load('ha_enabled');
    await reader.page.evaluate(() => stage.disableBackups());
    await reader.choose('Backups', 'New backup job');
    await reader.select('Backup target', 'Host cygnus');
    await reader.see('Retention');
    await reader.choose('Create job', 'I have saved the key', 'Run now');
    await reader.see('By instance');
  },
  'Test a restore': async (reader) => {
    await reader.load('backed_up', 'instance backups');
    await reader.find('Backups');
    await reader.see('Restore tests');
    await reader.choose('Test restore');
    await reader.see('Passed');
  },
  'Enable HA': async (reader) => {
    await reader.load('rack');
    await reader.choose('High availability', 'Enable HA…', 'Enable HA');
    await reader.load('office');
    await reader.choose('High availability');
    await reader.see('Replication', 'Automatic restart', 'On');
    await reader.choose('Enable replication…');
    await expect(reader.field('Target host')).toBeVisible();
    await reader.select('Schedule', 'Every 5 minutes');
    await expect(reader.field('HA: fail over automatically if its host fails')).toBeChecked();
    await reader.choose('Enable replication');
  },
  'Test a failover': async (reader) => {
    await reader.load('ha_enabled', 'instance after failover');
    await reader.see('Last failover');
  },
  'Recover the failed host': async (reader) => {
    await reader.load('host_returned');
    await reader.choose('High availability');
    await reader.find('Delete orphaned instance…');
    await reader.choose('Plan failback');
    await reader.find('Execute plan');
  },
});

followTutorial('A load-balanced service', {
  'Create the service': async (reader) => {
    await reader.load('rack');
    await reader.see('Pool');
    await reader.drag('Tiny Linux', 'atlas');
    await reader.openInstance('tiny-1');
    await reader.choose('More', 'Create service…');
    const values = { Name: 'web', Members: '2', 'Load balancer port': '8080', 'Member port': '80' };
    for (const [label, value] of Object.entries(values)) await reader.field(label).fill(value);
    await reader.field('HTTP service').check();
    await reader.field('Health check path').fill('/');
    await reader.field('Enable autoscaling').check();
    await reader.field('Target requests per second per member').fill('5');
    await reader.choose('Create service');
    await reader.see('Services');
  },
  'Stop a member': async (reader) => {
    await reader.load('services');
    await reader.choose('Services');
    await reader.page
      .getByRole('link', { name: /^queue-\d$/ })
      .first()
      .click();
    await reader.find('Shut down');
    await reader.page.getByRole('button', { name: /^More power/ }).click();
    await reader.find('Force stop');
  },
  'Roll out an update': async (reader) => {
    await reader.load('services', 'services');
    await reader.choose('Rolling update…');
    await reader.field('Memory, MiB').fill('256');
    await reader.choose('Start update', 'More');
    await reader.find('Roll back update');
    await reader.load('snapshots');
    await reader.openInstance('web');
    await reader.choose('More');
    await reader.find('Save as image…');
  },
  'Scale to zero': async (reader) => {
    await reader.load('services', 'services');
    await reader.choose('More', 'Enable scale to zero');
  },
  'Delete the service': async (reader) => {
    await reader.load('services', 'services');
    await reader.choose('More', 'Delete service…', 'Delete service');
  },
});
