// The catalogue of UI views that the browser tests and the screenshot gallery iterate over.

import i18next from 'i18next';

import type { AddHostOutcome, ApiError, PoolSnapshot, StackTemplate } from '../api/generated/contract';
import { listPoolJobs } from '../domain/backupJobs';
import type { HostTab, InstanceTab, Route } from '../domain/route';
import { DEFAULT_DOMAIN } from '../domain/names';
import { defaultSchedule } from '../domain/schedule';
import { listServices } from '../domain/services';
import { SAMPLE_APP } from '../platform/testing/apps';
import { SAMPLE_GROUP_FIREWALL } from '../platform/testing/firewall';
import { SAMPLE_PROXY, SAMPLE_REGISTRY } from '../platform/testing/imageSources';
import { SAMPLE_LAN_NETWORK, SAMPLE_LINKS } from '../platform/testing/lanNetworks';
import { SOURCE_FINGERPRINT, SOURCE_PASSWORD } from '../platform/testing/imports';
import type { ScriptedPools } from '../platform/testing/pools';
import { fixtureId, SCENES, TEMPLATES, TINY } from '../platform/testing/scenes';
import type { ScriptedPlatform } from '../platform/testing/scripted';
import { POSTGRESQL, SPARK } from '../platform/testing/stacks';
import type { Session } from '../session';
import { IDLE_DRAG } from '../session/dragStore';
import { buildLabResult, SAMPLE_LAB } from '../platform/testing/labs';
import { toggleMapOnly } from '../session/layout';
import { enrollSampleClass, SAMPLE_CLASS, SAMPLE_STUDENTS } from './sampleClass';

/** A running session and the scripted platform behind it. */
export interface Stage {
  readonly session: Session;
  readonly platform: ScriptedPlatform;
  readonly pools: ScriptedPools<ScriptedPlatform>;
}

/** A UI state: its scene, and the steps that open it from the pool overview. */
export interface View {
  readonly scene: string;
  readonly open?: (stage: Stage) => Promise<unknown> | undefined;
}

/** Canned `host_add` outcomes, one for each prompt. */
export const HOST_KEY_PROMPT: AddHostOutcome = {
  outcome: 'confirm_host_key',
  question: {
    address: 'atlas.local:22',
    key_type: 'ssh-ed25519',
    fingerprint: 'SHA256:uNiVztksCsDhcc0u9e8BrWXfdoEqgR8ZDqsQ3pvEyJk',
  },
};

export const PASSWORD_PROMPT: AddHostOutcome = {
  outcome: 'password_needed',
  login: 'admin@atlas.local:22',
  refused: false,
  left: ['key ~/.ssh/id_ed25519_sk (a security key signs through the ssh-agent: run ssh-add ~/.ssh/id_ed25519_sk)'],
};

export const VERIFICATION_CODE_PROMPT: AddHostOutcome = {
  outcome: 'questions_asked',
  questions: {
    id: '0198c0de-0000-7000-8000-0000000000aa',
    login: 'admin@gate.example:22',
    instructions: '',
    prompts: [{ text: 'Verification code: ', echo: false }],
  },
};

/** A host without an agent, which also runs libvirt and Docker. */
export const INSTALL_PROMPT: AddHostOutcome = {
  outcome: 'install_needed',
  question: {
    id: '0198c0de-0000-7000-8000-0000000000ab',
    login: 'admin@atlas.local:22',
    look: {
      os: 'Debian GNU/Linux 13 (trixie)',
      threads: 16,
      memory_mib: 64_000,
      disk_free_mib: 812_000,
      hardware_virtualization: true,
      clock_ahead_s: -420,
      addresses: ['eno1 192.0.2.17/24', 'eno1 2001:db8::17/64'],
      neighbours: ['libvirt', 'docker'],
      others_memory_mib: 8192,
      agent: null,
    },
    plans: [
      {
        way: 'package',
        rights: 'sudo_password',
        version: '0.1.0',
        places: ['/usr/bin/host-runner', '/usr/bin/microvm', '/usr/lib/systemd/system/host-runner*.service', '/var/lib/millpond'],
        packages: ['qemu-system-x86', 'passt'],
        witness_packages: [],
        starts_with_machine: true,
      },
      {
        way: 'home',
        rights: 'own',
        version: '0.1.0',
        places: ['~/.local/share/millpond/0.1.0', '~/.local/bin/host-runner', '~/.local/state/millpond'],
        packages: [],
        witness_packages: [],
        starts_with_machine: true,
      },
    ],
    refused: null,
  },
};

const HOST_KEY_CHANGED_ERROR: ApiError = {
  code: 'host_key_changed',
  message: 'the key has changed',
  details: {
    address: 'atlas.local:22',
    key_type: 'ssh-ed25519',
    fingerprint: 'SHA256:uNiVztksCsDhcc0u9e8BrWXfdoEqgR8ZDqsQ3pvEyJk',
    known_hosts_line: 3,
  },
};

const UNREACHABLE_ERROR: ApiError = { code: 'unreachable', message: 'no route to host', details: { address: 'atlas.local:22' } };

/**
 * Every view of the UI, by name. Add each new dialog, panel or menu here: the browser tests check that its controls
 * are reachable at every size and in every language, and `make gallery` takes screenshots of it.
 */
export const VIEWS: Readonly<Record<string, View>> = {
  'pool, empty': { scene: 'empty' },
  'pool, one host': { scene: 'one' },
  'pool, classroom': { scene: 'classroom' },
  'pool, map only': {
    scene: 'classroom',
    open: ({ session }) => {
      toggleMapOnly(session);
      return waitForElement('main:not(:has(aside))');
    },
  },
  'pool, with problems': { scene: 'seven' },
  'pool, no failover capacity': { scene: 'tight_capacity', open: () => waitForElement('header [data-tone="warn"]') },
  'pool, two warnings': { scene: 'host_unreachable', open: () => waitForElement('aside li + li [data-tone="warn"]') },
  'pool, disconnected': {
    scene: 'classroom',
    open: ({ platform }) => {
      platform.disconnect();
      return waitForElement('header [data-tone="no"]');
    },
  },
  'pool, large': { scene: 'fifty' },
  settings: { scene: 'classroom', open: ({ session }) => showPageWith(session, { page: 'settings' }, 'main table') },
  'users, none': { scene: 'two', open: ({ session }) => showPageWith(session, { page: 'users' }, 'main [data-kind="primary"][aria-disabled="false"]') },
  'add a user': { scene: 'two', open: ({ session }) => showDialog(session, { kind: 'edit_user' }) },
  'new class': {
    scene: 'two',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'enroll_students' });
      fillField(i18next.t('classes.name'), SAMPLE_CLASS);
      typeInto(await waitForElement('dialog textarea'), SAMPLE_STUDENTS.join('\n'));
      await waitForElement('dialog ol');
    },
  },
  'pool, all templates': { scene: 'stack_capacity', open: () => clickAndWait('main nav [aria-expanded]', 'main nav h3') },
  'pool, simulate menu': { scene: 'rack', open: () => clickAndWait('main [aria-haspopup="menu"]', '[role="menu"]') },
  'automatic rebalancing': { scene: 'services', open: ({ session }) => showDialog(session, { kind: 'automation' }) },
  'palette, with results': {
    scene: 'replicated',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'palette' });
      typeInto(await waitForElement('dialog input'), 'vm');
      await waitForElement('dialog [role="group"] + [role="group"]');
    },
  },
  'template menu': { scene: 'seven', open: () => clickAndWait('[data-template-id]', '[role="menu"]') },
  'instance menu': { scene: 'classroom', open: () => rightClick('[data-map-stop="block"]') },
  dragging: { scene: 'classroom', open: ({ session }) => liftTemplate(session, 0) },
  'dragging, no valid host': { scene: 'one_running', open: ({ session }) => liftTemplate(session, TEMPLATES.length) },
  palette: { scene: 'classroom', open: ({ session }) => showDialog(session, { kind: 'palette' }) },
  'new instance': { scene: 'classroom', open: ({ session }) => showDialog(session, { kind: 'new_instance', template: TINY }) },
  'new instances': {
    scene: 'classroom',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'new_instance', template: TINY });
      fillField(i18next.t('start.count'), '12');
      await waitForElement('dialog [aria-live="polite"] li');
    },
  },
  'new instances, from a list': {
    scene: 'classroom',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'new_instance', template: TINY });
      await clickAndWait('dialog form > div > span > button', 'dialog textarea');
    },
  },
  list: { scene: 'classroom', open: ({ session }) => showList(session) },
  'list, with a selection': {
    scene: 'classroom',
    open: async ({ session }) => {
      await showList(session);
      await clickAndWait('tbody tr:nth-child(2) input', 'tbody tr[aria-selected="true"]');
    },
  },
  'list, bulk delete': {
    scene: 'classroom',
    open: async ({ session }) => {
      await showList(session);
      const ids = [...session.pool.getState().pool.places.keys()].slice(0, 20);
      await showDialog(session, { kind: 'bulk_action', action: 'delete', ids });
    },
  },
  'delete an instance': { scene: 'classroom', open: (stage) => openBulkAction(stage, 'delete', 1) },
  'bulk stop': { scene: 'classroom', open: (stage) => openBulkAction(stage, 'stop', 20) },
  'recycle bin': {
    scene: 'classroom',
    open: async ({ session, platform }) => {
      const [placed] = ((await platform.call('pool_get', {})) as PoolSnapshot).instances;
      if (placed) await platform.call('instance_act', { machine: placed.machine, instance: placed.instance.id, action: 'delete' });
      await showDialog(session, { kind: 'recycle_bin' });
      await waitForElement('dialog li');
    },
  },
  'instance hardware': { scene: 'storages', open: ({ session }) => selectInstance(session, 'shop', 'hardware') },
  'instance network': { scene: 'office', open: ({ session }) => selectInstance(session, 'db-01', 'network') },
  'instance metrics': {
    scene: 'office',
    open: ({ session }) => showPageWith(session, { page: 'instance', id: findInstanceId(session, 'db-01'), tab: 'metrics' }, 'main img'),
  },
  'host metrics': {
    scene: 'office',
    open: ({ session }) => showPageWith(session, { page: 'host', id: session.pool.getState().pool.order[0] ?? '', tab: 'metrics' }, 'main img'),
  },
  'instance actions menu': {
    scene: 'snapshots',
    open: async ({ session }) => {
      await selectInstance(session, 'web', 'overview');
      await clickAndWait('main [aria-haspopup="menu"]:not([aria-label])', '[role="menu"]');
    },
  },
  ...Object.fromEntries(
    (['name', 'compute', 'hypervisor', 'group', 'access', 'ssh_keys', 'start_order'] as const).map((subject): [string, View] => [
      `edit an instance: ${subject}`,
      { scene: 'snapshots', open: ({ session }) => showDialog(session, { kind: 'edit_instance', id: findInstanceId(session, 'web'), subject }) },
    ]),
  ),
  'hardware with pending changes': { scene: 'hardware', open: ({ session }) => selectInstance(session, 'desktop', 'hardware') },
  'hardware of an imported VM': { scene: 'hardware', open: ({ session }) => selectInstance(session, 'router', 'hardware') },
  'edit the processor': {
    scene: 'hardware',
    open: ({ session }) => showDialog(session, { kind: 'edit_hardware', id: findInstanceId(session, 'desktop'), target: { part: 'processor' } }),
  },
  'edit the boot order': {
    scene: 'hardware',
    open: ({ session }) => showDialog(session, { kind: 'edit_hardware', id: findInstanceId(session, 'desktop'), target: { part: 'boot_order' } }),
  },
  'edit a NIC': {
    scene: 'hardware',
    open: ({ session }) => showDialog(session, { kind: 'edit_hardware', id: findInstanceId(session, 'router'), target: { part: 'nic', index: 1 } }),
  },
  'add a PCI device': {
    scene: 'hardware',
    open: ({ session }) => showDialog(session, { kind: 'add_hardware', id: findInstanceId(session, 'router'), target: { part: 'pci', index: 0 } }),
  },
  'remove a TPM': {
    scene: 'hardware',
    open: ({ session }) => showDialog(session, { kind: 'remove_hardware', id: findInstanceId(session, 'desktop'), target: { part: 'tpm' } }),
  },
  'host devices': { scene: 'hardware', open: ({ session }) => selectHost(session, 0, 'devices') },
  'new Windows instance': { scene: 'hardware', open: ({ session }) => showDialog(session, { kind: 'new_instance', template: undefined, image: 'win11-24h2' }) },
  'delete a disk': { scene: 'storages', open: ({ session }) => showDialog(session, { kind: 'delete_disk', id: findInstanceId(session, 'shop'), index: 0 }) },
  'add a disk': { scene: 'storages', open: ({ session }) => showDialog(session, { kind: 'instance_disk', id: findInstanceId(session, 'shop') }) },
  'add a port forward': { scene: 'snapshots', open: ({ session }) => showDialog(session, { kind: 'port_forward' }) },
  'remove a port forward': {
    scene: 'snapshots',
    open: ({ session }) => showDialog(session, { kind: 'remove_port_forward', id: findInstanceId(session, 'web'), guest: 22 }),
  },
  'instance firewall': {
    scene: 'firewall',
    open: async ({ session, platform }) => {
      await platform.call('group_firewall_set', { group: 'shop', request: { firewall: SAMPLE_GROUP_FIREWALL } });
      await selectInstance(session, 'web', 'firewall');
    },
  },
  'edit a firewall rule': {
    scene: 'firewall',
    open: ({ session }) => showDialog(session, { kind: 'firewall_rule', subject: { kind: 'group', name: 'shop' }, firewall: SAMPLE_GROUP_FIREWALL, index: 0 }),
  },
  'instance with snapshots': { scene: 'snapshots', open: ({ session }) => selectInstance(session, 'web', 'snapshots') },
  'take a snapshot': { scene: 'snapshots', open: ({ session }) => showDialog(session, { kind: 'take_snapshot', id: findInstanceId(session, 'web') }) },
  'instance with a snapshot schedule': { scene: 'snapshot-schedule', open: ({ session }) => selectInstance(session, 'web', 'snapshots') },
  'schedule snapshots': {
    scene: 'snapshot-schedule',
    open: ({ session }) => showDialog(session, { kind: 'snapshot_schedule', id: findInstanceId(session, 'web') }),
  },
  'delete a snapshot': { scene: 'snapshots', open: (stage) => openSnapshotDialog(stage, 'delete_snapshot') },
  'instance with a replica': { scene: 'replicated', open: ({ session }) => selectInstance(session, 'shop', 'ha') },
  'instance, migrating': { scene: 'replicated', open: ({ session }) => selectInstance(session, 'mail', 'overview') },
  'migrate an instance': {
    scene: 'replicated',
    open: ({ session }) => showDialog(session, { kind: 'migrate', id: findInstanceId(session, 'shop'), to: undefined }),
  },
  'enable replication': { scene: 'replicated', open: ({ session }) => showDialog(session, { kind: 'replication', id: findInstanceId(session, 'mail') }) },
  'synchronous replication': {
    scene: 'synchronous',
    open: ({ session }) => showDialog(session, { kind: 'replication', id: findInstanceId(session, 'db-01') }),
  },
  'instance with a stale replica': { scene: 'synchronous', open: ({ session }) => selectInstance(session, 'files', 'ha') },
  'bulk enable replication': {
    scene: 'rack',
    open: ({ session }) => showDialog(session, { kind: 'bulk_replication', ids: [...session.pool.getState().pool.places.keys()] }),
  },
  'failed host': { scene: 'replicated', open: ({ session }) => selectHost(session, 1) },
  'instance on a failed host': { scene: 'replicated', open: ({ session }) => selectInstance(session, 'web', 'overview') },
  'manual failover': {
    scene: 'replicated',
    open: ({ session }) => showDialog(session, { kind: 'manual_failover', host: session.pool.getState().pool.order[1] ?? '' }),
  },
  'instance with an address': { scene: 'snapshots', open: ({ session }) => selectInstance(session, 'web', 'overview') },
  'roll back to a snapshot': { scene: 'snapshots', open: (stage) => openSnapshotDialog(stage, 'rollback') },
  'clone a snapshot': { scene: 'snapshots', open: (stage) => openSnapshotDialog(stage, 'clone') },
  'export a snapshot': { scene: 'snapshots', open: (stage) => openSnapshotDialog(stage, 'export') },
  'save a running instance as an image': { scene: 'snapshots', open: (stage) => openSnapshotDialog(stage, 'save_image') },
  'template from a file': {
    scene: 'snapshots',
    open: ({ session }) => showDialog(session, { kind: 'new_instance', template: { ...TINY, id: '', title: 'Shop', spec: { ...TINY.spec, image: 'shop' } } }),
  },
  'upload a file': {
    scene: 'snapshots',
    open: ({ session }) => {
      const [instance] = [...session.pool.getState().pool.instances.values()].flat();
      return showDialog(session, { kind: 'send_file', id: instance?.id ?? '' });
    },
  },
  'host with additional storage': { scene: 'storages', open: ({ session }) => selectHost(session, 0, 'storage') },
  'host disks': { scene: 'disks', open: ({ session }) => showDisks(session) },
  'host with a failing disk': { scene: 'disks', open: ({ session }) => selectHost(session, 0) },
  'use a disk': { scene: 'disks', open: ({ session }) => openDiskDialog(session, 'disks.use.open', 'sdd') },
  'replace a disk of a mirror': { scene: 'disks', open: ({ session }) => openDiskDialog(session, 'disks.replace.open', 'sdb') },
  'evacuate a disk': {
    scene: 'disks',
    open: async ({ session }) => {
      await openDiskDialog(session, 'evacuation.open', 'nvme1n1');
      await waitForElement('dialog li');
    },
  },
  'storage with defaults': { scene: 'disks', open: ({ session }) => showPageWith(session, { page: 'storage' }, 'main tbody [role="meter"]') },
  'migrate to chosen storages': {
    scene: 'disks',
    open: ({ session }) => showDialog(session, { kind: 'migrate', id: findInstanceId(session, 'shop'), to: undefined }),
  },
  'replicate to chosen storages': { scene: 'disks', open: ({ session }) => showDialog(session, { kind: 'replication', id: findInstanceId(session, 'db') }) },
  'memory limit': { scene: 'disks', open: ({ session }) => showDialog(session, { kind: 'memory_limit', host: session.pool.getState().pool.order[0] ?? '' }) },
  storage: { scene: 'infrastructure', open: ({ session }) => showPageWith(session, { page: 'storage' }, 'main tbody [role="meter"]') },
  network: { scene: 'infrastructure', open: showNetworkPage },
  'network, empty': { scene: 'one', open: showNetworkPage },
  backups: { scene: 'backed_up', open: ({ session }) => showPageWith(session, { page: 'backups' }, 'main [data-filled="true"]') },
  'instance backups': {
    scene: 'backed_up',
    open: ({ session }) => showPageWith(session, { page: 'instance', id: findInstanceId(session, 'nvr'), tab: 'backups' }, 'main tbody th'),
  },
  'backup expiry rule': {
    scene: 'backed_up',
    open: ({ session }) =>
      showDialog(session, { kind: 'backup_expiry', hosts: session.pool.getState().pool.order, expiry: { manual_days: 90, deleted_days: 30 }, unconfirmed: 4 }),
  },
  'delete a restore point': {
    scene: 'backed_up',
    open: async ({ session }) => {
      const host = session.pool.getState().pool.order[0] ?? '';
      const point = (await session.platform.call('host_backups', { machine: host, action: { kind: 'list_restore_points' } })).restore_points?.points[0];
      if (!point) throw new Error('the scene has no restore point');
      await showDialog(session, { kind: 'delete_restore_point', host, point });
    },
  },
  'lost instances': { scene: 'lost_instances', open: ({ session }) => showPageWith(session, { page: 'backups' }, 'main li [data-tone="no"]') },
  'lost instances: alert': { scene: 'lost_instances', open: () => waitForElement('#needs-attention li [data-tone="no"]') },
  'enter maintenance: losses': {
    scene: 'lost_instances',
    open: async ({ session, platform }) => {
      const { order, hosts } = session.pool.getState().pool;
      platform.backupTargetHost = hosts.get(order[2] ?? '')?.host?.id;
      await showDialog(session, { kind: 'enter_maintenance', host: order[1] ?? '' });
      await waitForElement('dialog [role=status] [data-tone="warn"] b');
    },
  },
  'unannounced losses': {
    scene: 'office',
    open: ({ session }) => {
      const losses = [
        { id: 'erp', name: 'erp', safeguard: 'scheduled_backups' },
        { id: 'wiki', name: 'wiki', safeguard: 'scheduled_backups' },
        { id: 'db-01', name: 'db-01', safeguard: 'replica' },
      ] as const;
      const check = { hosts: [], before: [], announced: [] };
      session.protection.store.setState({
        checks: [
          { ...check, id: 'drain', change: { kind: 'drain', name: 'kvm-01', plan: '' }, outcome: { kind: 'losses', losses } },
          { ...check, id: 'job', change: { kind: 'job_target', name: 'Nightly' }, outcome: { kind: 'unchecked' } },
        ],
      });
      return waitForElement('#needs-attention li [data-tone="no"]');
    },
  },
  'give up an instance': {
    scene: 'lost_instances',
    open: async ({ session }) => {
      const host = session.pool.getState().pool.order[0] ?? '';
      const [instance] = await session.platform.call('list_lost_instances', { host });
      if (instance) await showDialog(session, { kind: 'give_up_instance', host, instance });
    },
  },
  'backup jobs': { scene: 'office', open: ({ session }) => showBackupJob(session) },
  'new backup job': {
    scene: 'office',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'backup_job' });
      await waitForElement('dialog form select');
    },
  },
  'new backup target': {
    scene: 'office',
    open: ({ session }) => showDialog(session, { kind: 'backup_target', host: session.pool.getState().pool.order[0] ?? '' }),
  },
  'off-site copy': {
    scene: 'office',
    open: async ({ session }) => {
      const machine = session.pool.getState().pool.order[0] ?? '';
      const spec = { name: 'Storage box', sftp: { host: 'backup.example.com', port: 22, user: 'millpond', path: '/srv/backups' } };
      const copy = { target: { folder: 'target:box' }, retention: { daily: 7, weekly: 8, monthly: 12 }, upload_mbit_per_s: 50 };
      await session.platform.call('host_backups', { machine, action: { kind: 'save_target', id: 'box', target: { spec } } });
      await session.platform.call('host_backups', { machine, action: { kind: 'set_offsite_copy', job: 'nightly', copy } });
      await showBackupJob(session);
      await session.backups.refresh([machine]);
      const first = listPoolJobs(session.backups.store.getState().reports).find(({ job }) => job.id === 'nightly');
      if (first) await showDialog(session, { kind: 'offsite_copy', host: machine, job: first.job, copy });
    },
  },
  'backup run history': {
    scene: 'office',
    open: async ({ session }) => {
      await showBackupJob(session);
      await showDialog(session, { kind: 'backup_runs', job: 'nightly', name: 'Nightly' });
      await waitForElement('dialog tbody th');
    },
  },
  'failed restore test': {
    scene: 'backed_up',
    open: async ({ session }) => {
      const id = findInstanceId(session, 'mail');
      await session.platform.call('host_backups', { machine: session.pool.getState().pool.order[0] ?? '', action: { kind: 'test_restore', instance: id } });
      await showPageWith(session, { page: 'instance', id, tab: 'backups' }, 'main details pre');
    },
  },
  'restore test schedule': {
    scene: 'office',
    open: async ({ session }) => {
      await showBackupJob(session);
      const { backups } = await session.platform.call('host_backups', { machine: session.pool.getState().pool.order[0] ?? '', action: { kind: 'look' } });
      const job = backups?.jobs?.[0]?.job;
      if (!job) throw new Error('the scene has no backup job');
      await showDialog(session, { kind: 'restore_test_schedule', job });
    },
  },
  'damaged backup repository': {
    scene: 'storages',
    open: async ({ session }) => {
      await session.platform.call('host_backups', { machine: session.pool.getState().pool.order[0] ?? '', action: { kind: 'check' } });
      await showPageWith(session, { page: 'backups' }, 'main li [data-tone="no"]');
    },
  },
  'recovery key': {
    scene: 'classroom',
    open: ({ session }) => {
      const [otherHost = '', host = ''] = session.pool.getState().pool.order;
      const key = `AGE-SECRET-KEY-1${'QYQSZQGP'.repeat(7)}QY`;
      return showDialog(session, { kind: 'recovery_key', host, key, problem: undefined, others: [{ machine: otherHost, error: null }] });
    },
  },
  'pool with a rehearsal': { scene: 'rehearsal' },
  rehearse: {
    scene: 'rehearsal',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'rehearse', ids: [findInstanceId(session, 'web'), findInstanceId(session, 'db')] });
      await waitForElement('dialog dl');
    },
  },
  'copy in a rehearsal': { scene: 'rehearsal', open: ({ session }) => selectInstance(session, 'mail-rehearsal', 'overview') },
  'extend a rehearsal': { scene: 'rehearsal', open: ({ session }) => showDialog(session, { kind: 'extend_rehearsal', rehearsal: fixtureId(5000) }) },
  'discard a rehearsal': {
    scene: 'rehearsal',
    open: ({ session }) => showDialog(session, { kind: 'bulk_action', action: 'delete', ids: [findInstanceId(session, 'mail-rehearsal')] }),
  },
  'restore an instance': { scene: 'storages', open: ({ session }) => showRestoreForm(session) },
  'restore a pool': {
    scene: 'storages',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'pool_restore', host: session.pool.getState().pool.order[0] ?? '', place: { folder: '/mnt/nas' } });
      await waitForElement('dialog form select');
    },
  },
  'add storage': {
    scene: 'storages',
    open: ({ session }) => showDialog(session, { kind: 'add_storage', host: session.pool.getState().pool.order[0] ?? '' }),
  },
  'Ceph storage': { scene: 'network_storage', open: ({ session }) => showPageWith(session, { page: 'storage' }, 'main dl') },
  'replace Ceph key': {
    scene: 'network_storage',
    open: ({ session }) => showDialog(session, { kind: 'replace_ceph_key', storage: 'storage-vms', user: 'millpond' }),
  },
  'instance with unavailable storage': { scene: 'storages', open: ({ session }) => selectInstance(session, 'files', 'overview') },
  'instance with first boot errors': { scene: 'storages', open: ({ session }) => selectInstance(session, 'shop', 'overview') },
  images: { scene: 'image_download', open: ({ session }) => showPageWith(session, { page: 'images' }, 'main tbody th') },
  'image on one host only': { scene: 'pool_images', open: ({ session }) => showImage(session, 'Shop') },
  'image with two versions': { scene: 'pool_images', open: ({ session }) => showImage(session, 'Wiki') },
  'add an image to the pool': { scene: 'pool_images', open: ({ session }) => showDialog(session, { kind: 'add_image', source: '/home/ada/shop.qcow2' }) },
  'dragging, with an image to copy': {
    scene: 'pool_images',
    open: async ({ session }) => {
      session.dragController.lift({ ...TINY, id: 'shop', title: 'Shop', spec: { ...TINY.spec, image: 'shop', disks: [{ size_mib: 20_480 }] } }, 'keyboard');
      await waitForElement('[data-fit]');
    },
  },
  'image sources': {
    scene: 'pool_images',
    open: async ({ session, platform }) => {
      await platform.call('registry_save', { host: '', name: SAMPLE_REGISTRY.name, registry: SAMPLE_REGISTRY });
      await platform.call('proxy_save', { host: '', proxy: SAMPLE_PROXY });
      session.view.getState().navigate({ page: 'images' });
      (await waitForElement(`main li [aria-label$="${SAMPLE_REGISTRY.name}"]`)).scrollIntoView();
    },
  },
  'edit a registry': { scene: 'pool_images', open: ({ session }) => showDialog(session, { kind: 'registry', stored: SAMPLE_REGISTRY, takenNames: [] }) },
  'edit the proxy': { scene: 'pool_images', open: ({ session }) => showDialog(session, { kind: 'proxy', stored: SAMPLE_PROXY }) },
  'edit a LAN network': { scene: 'hardware', open: ({ session }) => showDialog(session, { kind: 'lan_network', stored: SAMPLE_LAN_NETWORK, takenNames: [] }) },
  'create a bond': {
    scene: 'hardware',
    open: ({ session }) => {
      const [host = ''] = session.pool.getState().pool.hosts.keys();
      return showDialog(session, { kind: 'host_interface', host, links: SAMPLE_LINKS, action: 'create_bond' });
    },
  },
  'add an image': { scene: 'image_download', open: ({ session }) => showDialog(session, { kind: 'add_image', source: 'https://images.example/shop.qcow2' }) },
  'instance waiting for its image': { scene: 'image_download', open: ({ session }) => selectInstance(session, 'ubuntu-1', 'overview') },
  'capacity simulation': { scene: 'classroom', open: ({ session }) => showDialog(session, { kind: 'what_if' }) },
  'simulation, empty': { scene: 'classroom', open: ({ session }) => simulateMigrations(session) },
  simulation: { scene: 'rack', open: ({ session }) => simulateMigrations(session, ['shop', 3], ['build', 4], ['mail', 1], ['ci', 3]) },
  'simulation, off with saved migrations': {
    scene: 'rack',
    open: async ({ session }) => {
      await simulateMigrations(session, ['shop', 3]);
      session.simulation.setEnabled(false);
    },
  },
  'simulate a migration': {
    scene: 'rack',
    open: async ({ session }) => {
      await simulateMigrations(session);
      await showDialog(session, { kind: 'migrate', id: findInstanceId(session, 'shop'), to: session.pool.getState().pool.order[2] });
      await waitForElement('dialog select[aria-invalid="true"]');
    },
  },
  'remove a host': {
    scene: 'replicated',
    open: ({ session }) => showDialog(session, { kind: 'remove_host', host: session.pool.getState().pool.order[1] ?? '' }),
  },
  'hosts that the app does not list': { scene: 'restored', open: ({ session }) => showPageWith(session, { page: 'hosts' }, 'main li button[aria-label]') },
  'remove an unlisted host': {
    scene: 'restored',
    open: ({ session }) =>
      showDialog(session, { kind: 'remove_unlisted_host', host: { agentId: fixtureId(900_002), name: 'atlas', isPeer: true, hasNamesake: false } }),
  },
  'add a host': { scene: 'classroom', open: ({ session }) => showDialog(session, { kind: 'add_host' }) },
  'add a host: host key': { scene: 'classroom', open: (stage) => addHost(stage, HOST_KEY_PROMPT) },
  'add a host: password': { scene: 'classroom', open: (stage) => addHost(stage, PASSWORD_PROMPT) },
  'add a host: verification code': { scene: 'classroom', open: (stage) => addHost(stage, VERIFICATION_CODE_PROMPT) },
  'add a host: install': { scene: 'classroom', open: (stage) => addHost(stage, INSTALL_PROMPT) },
  'add a host: installing': {
    scene: 'classroom',
    open: async (stage) => {
      await addHost(stage, INSTALL_PROMPT);
      fillField(i18next.t('install.sudo', { login: 'admin@atlas.local' }), 'secret');
      document.querySelector<HTMLFormElement>('dialog form')?.requestSubmit();
      const { id } = INSTALL_PROMPT.question;
      stage.platform.emit({ kind: 'installing', installing: { id, step: 'packages', percent: 62 } });
      await waitForElement('dialog progress');
    },
  },
  'audit log': {
    scene: 'classroom',
    open: async ({ session }) => {
      session.view.getState().navigate({ page: 'tasks', tab: 'audit', subject: session.pool.getState().pool.order[1] ?? '' });
      await waitForElement('main time');
    },
  },
  'uninstall host-runner': {
    scene: 'classroom',
    open: ({ session }) => showDialog(session, { kind: 'uninstall', host: session.pool.getState().pool.order[1] ?? '' }),
  },
  'add a host: host key changed': { scene: 'classroom', open: (stage) => addHost(stage, HOST_KEY_CHANGED_ERROR) },
  'add a host: unreachable': { scene: 'classroom', open: (stage) => addHost(stage, UNREACHABLE_ERROR) },
  hosts: { scene: 'seven', open: ({ session }) => showPageWith(session, { page: 'hosts' }, 'main tbody [role="meter"]') },
  host: { scene: 'classroom', open: ({ session }) => selectHost(session, 0) },
  'host system': { scene: 'host_problems', open: ({ session }) => selectHost(session, 1, 'system') },
  'host actions menu': {
    scene: 'office',
    open: async ({ session }) => {
      await selectHost(session, 1);
      await clickAndWait('main h1 ~ div > :last-child > [aria-haspopup="menu"]', '[role="menu"]');
    },
  },
  'pool, with unhealthy hosts': { scene: 'host_problems', open: () => waitForElement('header [data-tone="warn"]') },
  'unhealthy host': { scene: 'host_problems', open: ({ session }) => selectHost(session, 1) },
  'suspended host': { scene: 'host_problems', open: ({ session }) => selectHost(session, 2) },
  'host shell': { scene: 'host_problems', open: ({ session }) => selectHost(session, 1, 'shell') },
  'host log': {
    scene: 'host_problems',
    open: async ({ session }) => {
      await selectHost(session, 1, 'logs');
      await waitForElement('main li time');
    },
  },
  'shut down a host': {
    scene: 'host_problems',
    open: ({ session }) => showDialog(session, { kind: 'power', host: session.pool.getState().pool.order[1] ?? '', action: 'off' }),
  },
  'about, with a newer version': {
    scene: 'host_problems',
    open: async ({ session }) => {
      await session.settings.update({ source: 'https://example.org/millpond.git' });
      await session.updates.check();
      await showPageWith(session, { page: 'settings' }, 'main form [aria-live] button');
    },
  },
  'network, with an unreachable peer': { scene: 'cluster_network', open: showNetworkPage },
  'host with an unreachable peer': { scene: 'cluster_network', open: ({ session }) => selectHost(session, 1, 'network') },
  'join the cluster network': { scene: 'cluster_network', open: ({ session }) => showDialog(session, { kind: 'join_cluster_network' }) },
  'leave the cluster network': {
    scene: 'office',
    open: ({ session }) => showDialog(session, { kind: 'leave_cluster_network', host: session.pool.getState().pool.order[0] ?? '' }),
  },
  services: { scene: 'services', open: ({ session }) => showPageWith(session, { page: 'services' }, 'main tbody th') },
  'services, empty': { scene: 'one', open: ({ session }) => showPageWith(session, { page: 'services' }, 'main section b') },
  'create a service from any source': { scene: 'services', open: ({ session }) => showDialog(session, { kind: 'new_service' }) },
  'create a service': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'create_service', id: [...session.pool.getState().pool.instances.values()].flat()[0]?.id ?? '' }),
  },
  'instance exposed to the Internet': { scene: 'open', open: ({ session }) => selectInstance(session, 'web', 'network') },
  'expose an instance to the Internet': {
    scene: 'open',
    open: ({ session }) => showDialog(session, { kind: 'expose_port', id: [...session.pool.getState().pool.instances.values()].flat()[0]?.id ?? '' }),
  },
  'ingress gateway': { scene: 'open', open: ({ session }) => selectHost(session, 1) },
  'enable an ingress gateway': {
    scene: 'open',
    open: ({ session }) => showDialog(session, { kind: 'enable_ingress', host: session.pool.getState().pool.order[2] ?? '' }),
  },
  'service certificate': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'certificate', id: listServices(session.pool.getState().pool)[0]?.service.id ?? '' }),
  },
  'scheduled scaling': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'scheduled_scaling', id: listServices(session.pool.getState().pool)[0]?.service.id ?? '' }),
  },
  'cloud bursting': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'cloud_bursting', id: listServices(session.pool.getState().pool)[1]?.service.id ?? '' }),
  },
  'health check': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'health_check', id: listServices(session.pool.getState().pool)[0]?.service.id ?? '' }),
  },
  'scale a service': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'scale_service', id: listServices(session.pool.getState().pool)[0]?.service.id ?? '' }),
  },
  'virtual IP': { scene: 'services', open: ({ session }) => showDialog(session, { kind: 'virtual_ip' }) },
  'delete a service': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'delete_service', id: listServices(session.pool.getState().pool)[0]?.service.id ?? '' }),
  },
  'rolling update': {
    scene: 'services',
    open: ({ session }) => showDialog(session, { kind: 'rolling_update', id: listServices(session.pool.getState().pool)[0]?.service.id ?? '' }),
  },
  'dragging a stack': { scene: 'stack_capacity', open: ({ session }) => liftStack(session, POSTGRESQL) },
  'dragging a stack that cannot start': { scene: 'one', open: ({ session }) => liftStack(session, SPARK) },
  'start a stack': {
    scene: 'stack_capacity',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'start_stack', template: SPARK });
      await waitForElement('dialog li');
    },
  },
  stacks: { scene: 'stacks', open: ({ session }) => showPageWith(session, { page: 'services' }, 'main ol h3') },
  'stack passwords': {
    scene: 'stacks',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'stack_passwords', id: 'service-postgresql-db' });
      await waitForElement('dialog pre');
    },
  },
  'remove a stateful member': { scene: 'stacks', open: ({ session }) => showDialog(session, { kind: 'remove_member', id: 'service-postgresql-db' }) },
  'delete a stack': { scene: 'stacks', open: ({ session }) => showDialog(session, { kind: 'delete_stack', id: 'service-postgresql-db' }) },
  'high availability': { scene: 'office', open: showHaPage },
  'high availability at risk': { scene: 'ha_enabled', open: showHaPage },
  'high availability without quorum': { scene: 'no_quorum', open: showHaPage },
  'enter maintenance': {
    scene: 'office',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'enter_maintenance', host: session.pool.getState().pool.order[0] ?? '' });
      await waitForElement('dialog [role=status] p');
    },
  },
  'create an API token': {
    scene: 'ha_enabled',
    open: async ({ session }) => {
      await showPageWith(session, { page: 'settings' }, 'main table');
      await clickAndWait('main section:has(table) button', 'dialog[open]');
    },
  },
  'pool during a failover': { scene: 'failing_over', open: () => waitForElement('[role="timer"]') },
  incidents: {
    scene: 'ha_enabled',
    open: ({ session }) => {
      session.view.getState().navigate({ page: 'tasks', tab: 'incidents' });
      return waitForElement('main ol time');
    },
  },
  'instance history': { scene: 'ha_enabled', open: ({ session }) => selectInstance(session, 'web', 'tasks') },
  'instance after failover': { scene: 'ha_enabled', open: ({ session }) => selectInstance(session, 'web', 'overview') },
  'orphaned instance': { scene: 'ha_enabled', open: ({ session }) => selectInstance(session, 'shop-before', 'overview') },
  'disable HA': { scene: 'ha_enabled', open: ({ session }) => showDialog(session, { kind: 'disable_ha' }) },
  'replace host': {
    scene: 'ha_enabled',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'replace_host' });
      await waitForElement('dialog [type="checkbox"]');
    },
  },
  'recover quorum': { scene: 'no_quorum', open: ({ session }) => showDialog(session, { kind: 'recover_quorum' }) },
  'enable HA': { scene: 'ha_enabled', open: ({ session }) => showDialog(session, { kind: 'enable_ha' }) },
  'witness container': { scene: 'ha_enabled', open: ({ session }) => showDialog(session, { kind: 'witness' }) },
  'unreachable host': { scene: 'seven', open: ({ session }) => selectHost(session, 4) },
  'host with a changed key': { scene: 'seven', open: ({ session }) => selectHost(session, 5) },
  instance: { scene: 'classroom', open: ({ session }) => selectInstance(session, 'student-linux-17', 'overview') },
  'failed instance': { scene: 'seven', open: ({ session }) => selectInstance(session, 'probe', 'overview') },
  console: { scene: 'classroom', open: ({ session }) => selectInstance(session, 'student-linux-17', 'console') },
  'plan: balance': {
    scene: 'seven',
    open: async ({ session }) => {
      await session.plans.generate({ ask: 'balance' });
      await waitForElement('aside table');
    },
  },
  'plan: host failure': {
    scene: 'tight_capacity',
    open: async ({ session }) => {
      await session.plans.generate({ ask: 'failure', machine: session.pool.getState().pool.order[1] ?? '' });
      await waitForElement('aside table');
    },
  },
  tasks: {
    scene: 'office',
    open: ({ session }) => {
      session.view.getState().navigate({ page: 'tasks' });
      return waitForElement('main time');
    },
  },
  'import: source': { scene: 'importing', open: ({ session }) => showDialog(session, { kind: 'import_source' }) },
  'import: files': {
    scene: 'importing',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'import_source', file: '/home/admin/vms' });
      await waitForElement('dialog [type="checkbox"]');
    },
  },
  'import: host key': { scene: 'importing', open: ({ session }) => logInToImportSource(session, undefined) },
  'import: changed host key': { scene: 'importing', open: ({ session }) => logInToImportSource(session, 'SHA256:uNiVztksCsDhcc0u9e8BrWXfdoEqgR8ZDqsQ3pvEyJk') },
  'import: tray': { scene: 'importing', open: ({ session }) => showImportTray(session) },
  'import: review': { scene: 'importing', open: ({ session }) => reviewImport(session, ['103']) },
  'import: review of several': { scene: 'importing', open: ({ session }) => reviewImport(session, ['100', '101', '104', '105']) },
  'task drawer': {
    scene: 'office',
    open: ({ session }) => {
      session.view.getState().showTaskDrawer(true);
      return waitForElement('footer time');
    },
  },
  events: {
    scene: 'seven',
    open: ({ session }) => {
      session.view.getState().navigate({ page: 'tasks', tab: 'events' });
      return waitForElement('main time');
    },
  },
  toasts: {
    scene: 'classroom',
    open: async ({ session }) => {
      const { show } = session.toasts.getState();
      const host = 'workbench';
      show({ kind: 'refused', title: { key: 'drag.refused', values: { host } }, reasons: [{ key: 'drag.nowhere.more' }] });
      show({ kind: 'error', error: UNREACHABLE_ERROR, host, requestId: '01980000-0000-7000-8000-000000000001' });
      const action = { label: { key: 'recycle_bin.restore' } as const, run: () => undefined };
      show({ kind: 'said', message: { key: 'bulk.delete.done', values: { count: 1 } } }, { action, durationMs: 600_000 });
      await waitForElement('[role="alert"]');
    },
  },
  'update hosts': {
    scene: 'infrastructure',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'update_hosts' });
      await waitForElement('dialog [type="submit"]:not([aria-disabled="true"])');
    },
  },
  'new app': {
    scene: 'two',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'new_app', dropped: SAMPLE_APP });
      await waitForElement('dialog dl');
    },
  },
  power_schedule: {
    scene: 'host_unreachable',
    open: async ({ session, platform }) => {
      const hosts = [...session.pool.getState().pool.hosts.values()].slice(1).map(({ id, host }) => host?.id ?? id);
      platform.power.schedule = {
        hosts,
        wake: { ...defaultSchedule(), start: '07:30', days: [1, 2, 3, 4, 5] },
        shutdown: { ...defaultSchedule(), start: '18:00' },
      };
      platform.power.voters = ['teacher-room-right'];
      platform.power.shutdownProblems = { workbench: 'updating' };
      session.view.getState().navigate({ page: 'hosts' });
      await waitForElement('main dl');
    },
  },
  names: {
    scene: 'app',
    open: async ({ session, platform }) => {
      platform.domain.settings = DEFAULT_DOMAIN;
      platform.domain.names.set('shop', { target: { kind: 'instance', id: findInstanceId(session, 'shop'), port: 80, uses_tls: false }, is_public: true });
      platform.domain.names.set('console', { target: { kind: 'web_console' }, is_public: false });
      session.view.getState().navigate({ page: 'network' });
      await waitForElement('main [role="switch"]');
    },
  },
  'app containers': {
    scene: 'app',
    open: async ({ session }) => {
      await selectInstance(session, 'shop', 'containers');
      await waitForElement('main table code');
    },
  },
  'right-sizing': { scene: 'elastic' },
  'elastic hardware': { scene: 'elastic', open: ({ session }) => selectInstance(session, 'db', 'hardware') },
  'memory guarantee': {
    scene: 'elastic',
    open: ({ session }) => showDialog(session, { kind: 'edit_hardware', id: findInstanceId(session, 'db'), target: { part: 'memory' } }),
  },
  'hot-plug': {
    scene: 'elastic',
    open: ({ session }) => showDialog(session, { kind: 'edit_hardware', id: findInstanceId(session, 'db'), target: { part: 'hotplug' } }),
  },
  overcommitment: { scene: 'elastic', open: ({ session }) => showDialog(session, { kind: 'overcommit', host: session.pool.getState().pool.order[0] ?? '' }) },
  'new container': { scene: 'two', open: ({ session }) => showDialog(session, { kind: 'new_instance', template: undefined, image: 'nginx:1.27' }) },
  container: { scene: 'container', open: ({ session }) => selectInstance(session, 'db', 'containers') },
  'edit container': { scene: 'container', open: ({ session }) => showDialog(session, { kind: 'edit_container', id: findInstanceId(session, 'db') }) },
  'app update settings': { scene: 'app', open: ({ session }) => showDialog(session, { kind: 'app_settings', id: findInstanceId(session, 'shop') }) },
  'self-test': {
    scene: 'ha_enabled',
    open: async ({ session }) => {
      await showDialog(session, { kind: 'self_test' });
      await waitForElement('dialog table');
    },
  },
  'UPS settings': {
    scene: 'infrastructure',
    open: ({ session }) => showDialog(session, { kind: 'ups', host: session.pool.getState().pool.order[0] ?? '', settings: undefined }),
  },
  // The following views come last, because they change their scene.
  'hosts, during an update': { scene: 'infrastructure', open: showHostUpdate },
  'HA, during a host replacement': {
    scene: 'ha_enabled',
    open: async ({ session, platform }) => {
      const [successor, old] = session.pool.getState().pool.hosts.values();
      await platform.call('replace_host', { host: successor?.id ?? '', request: { host: old?.host?.id ?? '', force: true } });
      await showPageWith(session, { page: 'ha' }, 'main li [role="meter"]');
    },
  },
  'pool switcher': {
    scene: 'snapshots',
    open: async (stage) => {
      await addSecondPool(stage);
      await clickAndWait('nav [aria-haspopup="menu"]', '[role="menu"]');
    },
  },
  'several pools': {
    scene: 'snapshots',
    open: async (stage) => {
      await addSecondPool(stage);
      await showPageWith(stage.session, { page: 'settings' }, 'main table [role="meter"]');
    },
  },
  'move to another pool': {
    scene: 'snapshots',
    open: async (stage) => {
      await addSecondPool(stage);
      const [instance] = [...stage.session.pool.getState().pool.instances.values()].flat();
      await showDialog(stage.session, { kind: 'pool_move', id: instance?.id ?? '' });
      await waitForElement('dialog option');
    },
  },
  'users, with a class': { scene: 'office', open: (stage) => showSampleClass(stage, { page: 'users' }, 'main table') },
  class: { scene: 'office', open: (stage) => showSampleClass(stage, { page: 'users', id: SAMPLE_CLASS }, 'main [role="tabpanel"] table') },
  'class, screens': { scene: 'office', open: (stage) => showSampleClass(stage, { page: 'users', id: SAMPLE_CLASS, tab: 'screens' }, 'main [data-tile]') },
  'class, lab': { scene: 'office', open: showSampleLab },
  'class, assign a lab': {
    scene: 'office',
    open: async (stage) => {
      stage.platform.labs.room = 24;
      await showSampleLab(stage);
      await clickAndWait('main li button', 'dialog [aria-live] [data-tone="no"]');
    },
  },
  'class, access slips': {
    scene: 'office',
    open: async ({ session, platform }) => {
      const issued = await Promise.all((await enrollSampleClass(platform)).map(({ user }) => platform.call('user_secret_issue', { id: user.id })));
      await showDialog(session, { kind: 'access_slips', issued });
    },
  },
};

async function addSecondPool({ session, pools }: Stage): Promise<void> {
  await session.pools.reload();
  const branch = SCENES['office']?.();
  if (branch && session.pools.store.getState().pools.length < 2) pools.add('Branch office', branch);
  await session.pools.reload();
}

async function showHostUpdate({ session, platform }: Stage): Promise<void> {
  const { order, hosts } = session.pool.getState().pool;
  const options = { hosts: [...hosts.values()].flatMap(({ host }) => host?.id ?? []), packages: true, reboot: true, allow_downtime: false };
  await platform.call('start_rolling_update', { host: order[0] ?? '', id: 'update', request: options });
  await showPageWith(session, { page: 'hosts' }, 'main li [role="status"]');
}

/** Opens the confirmation dialog for an action on the first `count` instances. */
function openBulkAction({ session }: Stage, action: 'delete' | 'stop', count: number): Promise<unknown> {
  const { instances } = session.pool.getState().pool;
  const ids = [...instances.values()].flat().map(({ id }) => id);
  return showDialog(session, { kind: 'bulk_action', action, ids: ids.slice(0, count) });
}

/**
 * Opens a dialog for the second snapshot (the longest name) of the first instance that has one. `save_image` uses the
 * running instance instead.
 */
function openSnapshotDialog({ session }: Stage, kind: 'rollback' | 'clone' | 'delete_snapshot' | 'export' | 'save_image'): Promise<unknown> {
  const instances = [...session.pool.getState().pool.instances.values()].flat();
  const [id = '', snapshot = ''] = instances.flatMap((instance) => (instance.snapshots?.[1] ? [instance.id, instance.snapshots[1].id] : []));
  return showDialog(session, kind === 'save_image' ? { kind, id, snapshot: undefined } : { kind, id, snapshot });
}

const IMPORT_SERVER = { address: 'pve.example', port: 22, user: 'root' };

/** Submits the source form, which leads to a question about the host key. */
async function logInToImportSource(session: Session, knownFingerprint: string | undefined): Promise<void> {
  await session.settings.update({
    import_servers: knownFingerprint === undefined ? [] : [{ kind: 'proxmox', ...IMPORT_SERVER, fingerprint: knownFingerprint }],
  });
  await showDialog(session, { kind: 'import_source' });
  fillField(i18next.t('import.address'), IMPORT_SERVER.address);
  fillField(i18next.t('import.password'), SOURCE_PASSWORD);
  await clickAndWait('dialog [type="submit"][aria-disabled="false"]', 'dialog code');
}

async function showImportTray({ imports, pool }: Session): Promise<void> {
  const server = { ...IMPORT_SERVER, fingerprint: SOURCE_FINGERPRINT };
  await imports.show(await imports.scan(pool.getState().pool.order[0] ?? '', { kind: 'proxmox', server }));
  await waitForElement('aside li[aria-label] > div > [data-tone="ok"]');
}

async function reviewImport(session: Session, vms: readonly string[]): Promise<void> {
  await showImportTray(session);
  await showDialog(session, { kind: 'import_review', vms, host: null });
  await waitForElement('dialog fieldset > [data-tone="ok"]');
}

/** Returns the UI to the pool overview. */
export function resetView({ session, platform }: Stage): void {
  const { navigate, openDialog, showTaskDrawer } = session.view.getState();
  session.layout.setCollapsed({ shelf_folded: false, panel_folded: false });
  // A click outside closes any open menu.
  document.body.dispatchEvent(new PointerEvent('pointerdown', { bubbles: true }));
  session.drag.setState(IDLE_DRAG);
  session.simulation.discard();
  session.imports.close();
  session.protection.store.setState({ checks: [] });
  platform.backupTargetHost = undefined;
  for (const { id } of session.toasts.getState().toasts) session.toasts.getState().dismiss(id);
  openDialog(undefined);
  showTaskDrawer(false);
  session.view.setState({ instanceFilters: {} });
  if (!session.pool.getState().live) platform.emit({ kind: 'read_again' });
  navigate({ page: 'pool' });
}

const ELEMENT_TIMEOUT_MS = 10_000;

async function waitForElement(selector: string): Promise<HTMLElement> {
  const deadline = performance.now() + ELEMENT_TIMEOUT_MS;
  for (;;) {
    const element = document.querySelector<HTMLElement>(selector);
    if (element) return element;
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${selector}`);
    await new Promise((resolve) => setTimeout(resolve));
  }
}

async function clickAndWait(selector: string, expectedSelector: string): Promise<void> {
  (await waitForElement(selector)).click();
  await waitForElement(expectedSelector);
}

async function rightClick(selector: string): Promise<void> {
  const element = await waitForElement(selector);
  const { right, bottom } = element.getBoundingClientRect();
  element.dispatchEvent(new MouseEvent('contextmenu', { bubbles: true, clientX: right - 4, clientY: bottom - 4 }));
  await waitForElement('[role="menu"]');
}

/** Fills in the labelled input. */
function fillField(label: string, text: string): void {
  const field = [...document.querySelectorAll('label')].find((element) => element.textContent === label)?.control;
  if (!(field instanceof HTMLInputElement)) throw new Error(`no field is labelled ${label}`);
  typeInto(field, text);
}

/** Uses the native setter, so that React detects the change. */
function typeInto(field: HTMLElement, text: string): void {
  Object.getOwnPropertyDescriptor(Object.getPrototypeOf(field), 'value')?.set?.call(field, text);
  field.dispatchEvent(new Event('input', { bubbles: true }));
}

async function showList(session: Session): Promise<void> {
  session.view.getState().navigate({ page: 'instances' });
  await waitForElement('main tbody th');
}

async function showHaPage({ session }: Stage): Promise<void> {
  session.view.getState().navigate({ page: 'ha' });
  await waitForElement('main tbody [aria-pressed=true]');
}

function showDisks(session: Session): Promise<void> {
  return showPageWith(session, { page: 'host', id: session.pool.getState().pool.order[0] ?? '', tab: 'disks' }, 'main tbody th');
}

/** Clicks the button with the message `key` in the row of a physical disk. */
async function openDiskDialog(session: Session, key: string, device: string): Promise<void> {
  await showDisks(session);
  await clickAndWait(`main [aria-label="${i18next.t('disks.action', { action: i18next.t(key), device })}"]`, 'dialog[open]');
}

/** Selects an image that has a warning. */
async function showImage(session: Session, title: string): Promise<void> {
  await showPageWith(session, { page: 'images' }, 'main tbody th [data-tone="warn"]');
  [...document.querySelectorAll<HTMLElement>('main tbody th button')].find((button) => button.textContent === title)?.click();
  await waitForElement('main div[data-tone="warn"]');
}

function showNetworkPage({ session }: Stage): Promise<void> {
  return showPageWith(session, { page: 'network' }, 'main section table');
}

async function showDialog(session: Session, target: Parameters<ReturnType<Session['view']['getState']>['openDialog']>[0]): Promise<void> {
  session.view.getState().openDialog(target);
  await waitForElement('dialog[open]');
}

/** Opens a page and waits for an element that shows that its data has loaded. */
async function showPageWith(session: Session, route: Route, selector: string): Promise<void> {
  session.view.getState().navigate(route);
  await waitForElement(selector);
}

async function showSampleClass({ session, platform }: Stage, route: Route, selector: string): Promise<void> {
  await enrollSampleClass(platform);
  await showPageWith(session, route, selector);
}

/** Shows a class in the middle of a lab, while a host is off. */
async function showSampleLab(stage: Stage): Promise<void> {
  const { labs } = stage.platform;
  labs.students.set('adalovelace', { results: [buildLabResult('passed', 'passed')] });
  labs.students.set('alanturing', { results: [buildLabResult('passed', 'failed')], activity: 'checking' });
  labs.students.set('gracehopper', { results: [buildLabResult('not_running', 'not_running')], state: 'host_off' });
  labs.handle({ name: 'assign_lab', args: { host: '', name: SAMPLE_LAB.name, request: { class: SAMPLE_CLASS, extra_instances: 1, extra_networks: 1 } } });

  await showSampleClass(stage, { page: 'users', id: SAMPLE_CLASS, tab: 'lab' }, 'main [role="tabpanel"] [data-outcome]');
}

/** Shows the Backups page with a job that has run once. */
async function showBackupJob(session: Session): Promise<void> {
  const host = session.pool.getState().pool.order[0] ?? '';
  const spec = {
    name: 'Nightly',
    schedule: defaultSchedule(),
    retention: { daily: 7, weekly: 8, monthly: 0 },
    target: { folder: '/mnt/nas' },
    is_paused: false,
  };
  await session.platform.call('host_backups', { machine: host, action: { kind: 'save_job', id: 'nightly', spec } });
  await session.platform.call('host_backups', { machine: host, action: { kind: 'run_job', id: 'nightly' } });
  await showPageWith(session, { page: 'backups' }, 'main [data-filled="true"]');
}

async function showRestoreForm(session: Session): Promise<void> {
  await showDialog(session, { kind: 'restore', host: session.pool.getState().pool.order[0] ?? '' });
  await waitForElement('dialog form select');
}

async function liftTemplate(session: Session, index: number): Promise<void> {
  session.dragController.lift(TEMPLATES[index] ?? OVERSIZED_TEMPLATE, 'keyboard');
  await waitForElement('[data-fit]');
}

async function liftStack(session: Session, template: StackTemplate): Promise<void> {
  session.dragController.liftStack(template, 'keyboard');
  await waitForElement('[data-fit]');
}

/** A template too large for any host in any scene. */
const OVERSIZED_TEMPLATE = { ...TINY, id: 'huge', name_prefix: 'huge', spec: { ...TINY.spec, memory_mib: 1_048_576 } };

/** Turns the simulation on and simulates migrating each named instance to the host at the given index. */
async function simulateMigrations(session: Session, ...migrations: readonly (readonly [name: string, to: number])[]): Promise<void> {
  session.simulation.setEnabled(true);
  for (const [name, to] of migrations) session.simulation.setDestination(findInstanceId(session, name), session.pool.getState().pool.order[to] ?? '');
  await waitForElement('aside h2');
}

async function addHost({ session, platform }: Stage, result: AddHostOutcome | ApiError): Promise<void> {
  platform.addHostResults.splice(0, Number.POSITIVE_INFINITY, result);
  await showDialog(session, { kind: 'add_host' });
  fillField(i18next.t('add_host.host'), 'atlas.local');
  document.querySelector<HTMLFormElement>('dialog form')?.requestSubmit();
  await waitForElement('dialog h3, dialog [role="alert"]');
}

async function selectHost(session: Session, index: number, tab?: HostTab): Promise<void> {
  const id = session.pool.getState().pool.order[index] ?? '';
  session.view.getState().navigate({ page: 'host', id, ...(tab && { tab }) });
  await waitForElement(tab === 'shell' ? '.xterm-screen' : 'main [role="tabpanel"] h2');
}

function findInstanceId(session: Session, name: string): string {
  const instances = [...session.pool.getState().pool.instances.values()].flat();
  const id = instances.find(({ spec }) => spec.name === name)?.id;
  if (id === undefined) throw new Error(`the scene has no instance named ${name}`);
  return id;
}

async function selectInstance(session: Session, name: string, tab: InstanceTab): Promise<void> {
  session.view.getState().navigate({ page: 'instance', id: findInstanceId(session, name), tab });
  await waitForElement(tab === 'console' ? '.xterm-screen' : 'main [role="tabpanel"] h2');
}
