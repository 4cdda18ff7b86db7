// The Compose projects of apps.

import type { AppProject } from '../api/generated/contract';

/** In the order in which Compose looks for them. */
const COMPOSE_FILES = ['compose.yaml', 'compose.yml', 'docker-compose.yml', 'docker-compose.yaml'] as const;

export function emptyProject(): AppProject {
  return { files: { [COMPOSE_FILES[0]]: '' }, secrets: {} };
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
