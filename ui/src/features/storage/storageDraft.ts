// The Add storage form: its values, what they lack, and the request that they make.

import type { PoolHost, StorageAction } from '../../api/generated/contract';
import { canAddStorage, storageSharingCandidates } from '../../domain/storagePools';
import type { MessageKey } from '../../i18n/en';

export const STORAGE_TYPES = ['directory', 'nfs', 'smb', 'ceph'] as const;
export type StorageType = (typeof STORAGE_TYPES)[number];

export const SHARE_VERSIONS = { nfs: ['4.2', '4.1', '4.0', '3'], smb: ['3.1.1', '3.0', '2.1'] } as const;

/** The values of all types, so that changing the type loses no input and moves no secret to another field. */
export const EMPTY_DRAFT = {
  type: 'directory' as StorageType,
  name: '',
  path: '',
  server: '',
  share: '',
  nfsVersion: '',
  smbVersion: '',
  smbUser: '',
  password: '',
  cephInput: 'paste' as 'paste' | 'manual',
  pool: '',
  pasted: '',
  monitors: '',
  cephUser: '',
  key: '',
};
export type StorageDraft = Readonly<typeof EMPTY_DRAFT>;

const isBlank = (text: string) => text.trim() === '';

/** Why the form cannot be submitted yet. The host validates the values. */
export function draftBlocker(draft: StorageDraft, host: PoolHost): MessageKey | undefined {
  switch (draft.type) {
    case 'directory':
      return draft.path.trim().startsWith('/') ? undefined : 'storages.add.path.hint';
    case 'nfs':
    case 'smb':
      if (!canMount(host)) return 'storage.form.needs_root';
      return [draft.server, draft.share].some(isBlank) ? `storage.form.${draft.type}.incomplete` : undefined;
    case 'ceph': {
      const required = draft.cephInput === 'paste' ? [draft.pasted] : [draft.monitors, draft.cephUser, draft.key];
      return [draft.pool, ...required].some(isBlank) ? `storage.form.${draft.cephInput}.incomplete` : undefined;
    }
  }
}

export function canMount({ host }: PoolHost): boolean {
  return host?.privileged !== false;
}

/** The other hosts on which the same storage can be added. Ceph has no files, so the agents' users do not matter. */
export function otherHostsFor(type: StorageType, host: PoolHost, hosts: Iterable<PoolHost>): readonly PoolHost[] {
  return type === 'ceph' ? [...hosts].filter((other) => other.id !== host.id && canAddStorage(other)) : storageSharingCandidates(host, hosts);
}

export function toAction(draft: StorageDraft): StorageAction {
  const name = !isBlank(draft.name) && { name: draft.name.trim() };
  switch (draft.type) {
    case 'directory':
      return { kind: 'add', path: draft.path.trim(), ...name };
    case 'nfs':
    case 'smb': {
      const version = draft[`${draft.type}Version`];
      const login = draft.type === 'smb' && !(isBlank(draft.smbUser) && draft.password === '') && { user: draft.smbUser.trim(), password: draft.password };
      return {
        kind: 'mount_share',
        request: { protocol: draft.type, server: draft.server.trim(), share: draft.share.trim(), ...(version !== '' && { version }), ...login, ...name },
      };
    }
    case 'ceph': {
      const source = draft.cephInput === 'paste' ? { monitors: [], config: draft.pasted } : { monitors: [draft.monitors], key: draft.key };
      return {
        kind: 'attach_ceph',
        request: { pool: draft.pool.trim(), ...source, ...(!isBlank(draft.cephUser) && { user: draft.cephUser.trim() }), ...name },
      };
    }
  }
}
