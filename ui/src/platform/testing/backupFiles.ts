// The commands of the scripted platform that browse a backup.

import type {
  BackupDownload,
  BackupEntry,
  BackupListing,
  BackupSaveProgress,
  BackupSession,
  BackupVolume,
  Command,
  FileRestore,
  Task,
} from '../../api/generated/contract';
import { buildTask } from './tasks';

type BackupFilesCommand = Extract<Command, { name: `backup_${'session' | 'download'}_${string}` }>;

/** Like the backend's, a step takes time. */
const STEP_MS = 50;
const PAGE_ENTRIES = 4;
const GIB = 2 ** 30;
const TASK = { kind: 'backup_browse', target: { name: 'web', instance: null, destination: null } } as const;

const VOLUMES: BackupVolume[] = [
  { name: 'sda1', file_system: 'vfat', label: 'EFI', size_bytes: GIB / 2, obstacle: null },
  { name: 'sda3', file_system: 'crypto_LUKS', label: '', size_bytes: 8 * GIB, obstacle: 'encrypted' },
  { name: 'vg0/root', file_system: 'ext4', label: 'system', size_bytes: 30 * GIB, obstacle: null },
  { name: 'vg0/swap', file_system: 'swap', label: '', size_bytes: 2 * GIB, obstacle: 'swap' },
];

function buildEntry(folder: string, name: string, rest: Partial<BackupEntry> = {}): BackupEntry {
  return {
    name,
    path: `${folder}/${name.replaceAll('%', '%25')}`,
    kind: 'directory',
    size_bytes: null,
    modified_at: '2026-11-03T09:41:00Z',
    link_target: null,
    ...rest,
  };
}

const ENTRIES = [
  ...['etc', 'home', 'var'].map((name) => buildEntry('', name)),
  buildEntry('/etc', 'fstab', { kind: 'file', size_bytes: 612 }),
  buildEntry('/etc', 'ld.so.cache', { kind: 'file', size_bytes: 48_211 }),
  buildEntry('/etc', 'localtime', { kind: 'symlink', link_target: '/usr/share/zoneinfo/Asia/Shanghai' }),
  buildEntry('/etc', 'nginx'),
  buildEntry('/etc', '报告 100%.txt', { kind: 'file', size_bytes: 5_400_000 }),
];

/** The task that every restore of a file starts as. */
export function buildFileRestoreTask(fields: Partial<Task> = {}): Task {
  return buildTask(901, { ...TASK, kind: 'file_restore', percent: 40, steps: [{ kind: 'copy_files', subject: '/etc', state: 'running' }], ...fields }, 0);
}

export function isBackupFilesCommand(command: Command): command is BackupFilesCommand {
  return /^backup_(?:session|download)_/.test(command.name);
}

/** A backup opens at the first poll. A file is saved in one step, and an archive never ends. */
export function handleBackupFilesCommand(
  command: BackupFilesCommand,
): BackupSession | BackupListing | BackupDownload | FileRestore | Promise<BackupSaveProgress> | null {
  switch (command.name) {
    case 'backup_session_open':
      return { task: buildTask(900, { ...TASK, percent: 40, steps: [{ kind: 'copy_disks', subject: null, state: 'running' }] }, 0), volumes: [] };
    case 'backup_session_get':
      return { task: buildTask(900, { ...TASK, state: 'succeeded' }, 0), volumes: VOLUMES };
    case 'backup_session_list': {
      const { path, offset } = command.args.query;
      const entries = ENTRIES.filter((entry) => (entry.path.replace(/\/[^/]*$/, '') || '/') === path);
      const next = offset + PAGE_ENTRIES;
      return { entries: entries.slice(offset, next), total: entries.length, next: next < entries.length ? next : null };
    }
    case 'backup_download_start': {
      const { volume, path } = command.args.request;
      const entry = ENTRIES.find((candidate) => candidate.path === path);
      return {
        id: command.args.session.id,
        name: entry?.kind === 'file' ? entry.name : `${entry?.name ?? volume.replace('/', '-')}.tar`,
        size_bytes: entry?.size_bytes ?? null,
      };
    }
    case 'backup_download_step': {
      const { name, size_bytes: size } = command.args.download;
      return new Promise((resolve) =>
        setTimeout(() => resolve({ received_bytes: size ?? GIB, path: size === null ? null : `/home/ada/Downloads/${name}` }), STEP_MS),
      );
    }
    case 'backup_session_restore':
      return { task: buildFileRestoreTask(), destination: command.args.request.path };
    case 'backup_session_close':
    case 'backup_download_discard':
      return null;
  }
}
