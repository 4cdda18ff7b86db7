// The Compose projects of apps.

import type { AppProject, AppResources, ComposeReview, Instance, PathLocation, PoolHost } from '../api/generated/contract';
import type { Message } from './message';

/** In the order in which Compose looks for them. */
const COMPOSE_FILES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'] as const;

export function emptyProject(): AppProject {
  return { files: { [COMPOSE_FILES[0]]: '' }, secrets: {} };
}

export const NO_RESOURCES: AppResources = { paths: {}, devices: {} };

/** Whether Millpond has added the file to the project, to describe its folder. */
export function isInternalFile(name: string): boolean {
  return name.startsWith('.millpond-');
}

/** The file that a form shows first. With `COMPOSE_FILE`, none may have a standard name. */
export function composeFileOf({ files }: AppProject): string {
  return COMPOSE_FILES.find((name) => name in files) ?? Object.keys(files).find(isComposeFile) ?? COMPOSE_FILES[0];
}

export function isComposeFile(path: string): boolean {
  return /\.ya?ml$/i.test(path);
}

/** A dropped path does not say whether it is a folder, but a file usually has an extension. */
export function mayBeFolder(path: string): boolean {
  return !/\.\w+$/.test(path);
}

/** Has only characters that are safe in a URL and in a shell. */
export function generatePassword(): string {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');
}

export function openAppDisabledReason({ state, app }: Instance, link: PoolHost['link']): Message | undefined {
  if (link.state !== 'connected') return { key: 'blocked.link' };
  if (state !== 'running') return { key: 'apps.containers.off' };

  const isFirstDeployment = app?.is_deploying === true && app.last_deployment === null;
  return isFirstDeployment ? { key: 'apps.open_page.deploying' } : undefined;
}

/** A directory whose location the user can choose. */
export interface MountRow {
  /** The absolute path in the guest. */
  readonly path: string;
  /** As the Compose file spells it. */
  readonly source: string;
  readonly isInProject: boolean;
  readonly location: PathLocation | undefined;
}

const PROJECT_DIR = '/srv/app/project/';
const isWithin = (path: string, dir: string) => `${path}/`.startsWith(`${dir}/`);

/** Lists the directories that a project uses. One with a location stands for those inside it that have none. */
export function listMounts({ mounts, paths: named }: ComposeReview, { paths }: AppResources): MountRow[] {
  // Must match `ComposeReview::uses_path` in the `compose` crate, by which a deployment drops the others.
  const isUsed = (path: string) =>
    named.some((relative) => PROJECT_DIR + relative === path) || Object.keys(mounts).some((mounted) => isWithin(mounted, path) || isWithin(path, mounted));
  const located = Object.keys(paths).filter(isUsed);
  const others = Object.keys(mounts).filter((path) => !located.some((dir) => isWithin(path, dir)));

  return [...located, ...others].sort().map((path) => ({
    path,
    source: mounts[path]?.source ?? path.replace(PROJECT_DIR, './'),
    isInProject: path.startsWith(PROJECT_DIR),
    location: paths[path],
  }));
}

/** Returns an empty location. A second share is usually on the same file server as the first, with the same login. */
export function newLocation(kind: PathLocation['kind'], others: readonly PathLocation[]): PathLocation {
  const similar = others.find((other) => other.kind === kind);
  if (similar) return { ...similar, path: '' };
  if (kind === 'shared_folder') return { kind, name: '', path: '' };
  return kind === 'nfs' ? { kind, server: '', path: '', options: '' } : { kind, server: '', path: '', user: '', password: '', options: '' };
}

export function isComplete(location: PathLocation): boolean {
  return location.kind === 'shared_folder' ? location.name !== '' : location.server !== '' && location.path.trim() !== '';
}

/** Returns a record in which `key` has `value`, or is absent without one. */
export function withEntry<T>(record: Readonly<Record<string, T>>, key: string, value: T | undefined): Record<string, T> {
  const others = Object.entries(record).filter(([other]) => other !== key);
  return Object.fromEntries(value === undefined ? others : [...others, [key, value]]);
}
