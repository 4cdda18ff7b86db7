// The form that describes an import source.

import type { ImportSource, ImportSourceKind, SavedImportServer } from '../../api/generated/contract';
import { parseInteger } from '../../domain/userInput';
import { DEFAULT_SSH_PORT } from '../../domain/vmImport';
import type { MessageKey } from '../../i18n/en';

/** Where the VMs are, as the form offers it. */
export const SOURCE_CHOICES = ['proxmox', 'esxi', 'libvirt', 'upload', 'host_files', 'server_files'] as const;
export type SourceChoice = (typeof SOURCE_CHOICES)[number];

export interface SourceForm {
  readonly choice: SourceChoice;
  readonly address: string;
  readonly port: string;
  readonly user: string;
  readonly login: 'password' | 'key';
  readonly password: string;
  readonly path: string;
}

export const EMPTY_SOURCE_FORM: SourceForm = {
  choice: 'proxmox',
  address: '',
  port: String(DEFAULT_SSH_PORT),
  user: 'root',
  login: 'password',
  password: '',
  path: '',
};

const PORT_MAX = 65_535;

export function usesSsh(choice: SourceChoice): boolean {
  return choice !== 'upload' && choice !== 'host_files';
}

export function usesRemotePath(choice: SourceChoice): choice is 'host_files' | 'server_files' {
  return choice === 'host_files' || choice === 'server_files';
}

export function kindOf(choice: SourceChoice): ImportSourceKind {
  return usesRemotePath(choice) ? 'files' : choice;
}

/** Fills in a saved server. The password is cleared, so that it never goes to another server than it was typed for. */
export function withServer(form: SourceForm, { address, port, user }: SavedImportServer): SourceForm {
  return { ...form, address, port: String(port), user, password: '' };
}

/** Accepts the URL of the source's web interface too, whose port is not that of SSH. */
function hostnameOf(address: string): string {
  const trimmed = address.trim();
  return /^https?:\/\/(?:\[([^\]]+)\]|([^/:]+))/i.exec(trimmed)?.slice(1).join('') ?? trimmed;
}

/** Converts the form to a source without a fingerprint, or returns what is missing. */
export function parseSourceForm(form: SourceForm): { readonly source: ImportSource } | { readonly problem: MessageKey } {
  const [address, port, user, path] = [hostnameOf(form.address), parseInteger(form.port) ?? 0, form.user.trim(), form.path.trim()];
  if (usesSsh(form.choice)) {
    if (address === '') return { problem: 'import.address.missing' };
    if (port < 1 || port > PORT_MAX) return { problem: 'import.port.invalid' };
    if (user === '') return { problem: 'import.user.missing' };
    if (form.login === 'password' && form.password === '') return { problem: 'import.password.missing' };
  }
  if (usesRemotePath(form.choice) && !path.startsWith('/')) return { problem: 'import.path.missing' };
  const server = { address, port, user, ...(form.login === 'password' && { password: form.password }) };
  return { source: { kind: kindOf(form.choice), ...(usesSsh(form.choice) && { server }), ...(usesRemotePath(form.choice) && { path }) } };
}
