import { useState } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { canAddStorage, listStoragePools } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { RejectionNotices } from './RejectionNotices';
import { canMount, draftBlocker, EMPTY_DRAFT, otherHostsFor, STORAGE_TYPES, toAction, type StorageDraft } from './storageDraft';
import { CephFields, FolderFields, ShareFields } from './StorageFields';
import { useStorageAction } from './useStorageAction';

function folderPaths(host: PoolHost): readonly string[] {
  return listStoragePools(host).flatMap(({ kind = 'directory', path }) => (kind === 'directory' ? [path] : []));
}

/**
 * Dialog that adds a folder, a network share or a Ceph pool as storage for instance disks. Without `hostId`, it also
 * asks for the host. It stays open while any host rejects the storage; submitting it again is harmless.
 */
export function AddStorageDialog({ hostId }: { hostId: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const candidates = [...pool.hosts.values()].filter(canAddStorage);
  const [selectedId, setSelectedId] = useState(hostId ?? candidates[0]?.id ?? '');
  const [draft, setDraft] = useState<StorageDraft>(EMPTY_DRAFT);
  const [addToAllChoice, setAddToAll] = useState<boolean | undefined>(undefined);
  const { perform, isBusy, rejections, clearRejections } = useStorageAction();
  const close = useCloseDialog();
  const host = pool.hosts.get(selectedId);
  if (!host) return null;

  const { type } = draft;
  const isShare = type === 'nfs' || type === 'smb';
  const change = (changed: Partial<StorageDraft>) => setDraft({ ...draft, ...changed });
  const formatHosts = (hosts: readonly PoolHost[]) => formatNameList(hosts.map(createHostNamer(i18n).within), i18n);
  const otherHosts = otherHostsFor(type, host, pool.hosts.values());
  // A folder may be local to one host, whereas network storage is usually meant for all.
  const addToAll = addToAllChoice ?? type !== 'directory';
  const blocker = draftBlocker(draft, host);
  const add = async () => {
    const others = addToAll ? otherHosts : [];
    const existing = others.filter((other) => type === 'directory' && folderPaths(other).includes(draft.path.trim()));
    const targets = [host, ...others.filter((other) => !existing.includes(other))];
    const { name, accepted } = await perform(targets, () => toAction(draft));
    if (accepted.length === targets.length) close();
    if (accepted.length > 0)
      session.toasts.getState().show({ kind: 'said', message: { key: 'storages.added', values: { name, host: formatHosts([...accepted, ...existing]) } } });
  };
  return (
    <FormDialog
      title={hostId === undefined ? i18n.t('storage.add') : i18n.t('storages.add.title', { host: formatHosts([host]) })}
      subtitle={i18n.t('storages.add.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('storage.add'), icon: 'plus', disabledReason: blocker && i18n.t(blocker) }}
      busyLabel={isBusy ? i18n.t('storage.form.checking') : undefined}
      note={
        isBusy && type !== 'directory' ? (
          <small role="status">{i18n.t('storage.form.checking.line')}</small>
        ) : (
          rejections.length > 0 && <RejectionNotices rejections={rejections} />
        )
      }
      onClose={close}
      onSubmit={() => {
        if (blocker === undefined && !isBusy) void add();
      }}
    >
      <Select
        label={i18n.t('storage.column.type')}
        value={type}
        options={STORAGE_TYPES.map((value) => ({ value, label: i18n.t(`storage.kind.${value}`) }))}
        onValue={(value) => {
          change({ type: STORAGE_TYPES.find((known) => known === value) ?? type });
          clearRejections();
        }}
        hint={i18n.t(`storage.form.${type}.line`)}
      />
      {hostId === undefined && (
        <Select
          label={i18n.t('host.title')}
          value={selectedId}
          options={candidates.map((option) => ({ value: option.id, label: createHostNamer(i18n).title(option) }))}
          onValue={setSelectedId}
        />
      )}
      {isShare && !canMount(host) && <Notice tone="warn">{i18n.t('storage.form.needs_root')}</Notice>}
      {type === 'directory' && <FolderFields draft={draft} onChange={change} suggestions={[...new Set(otherHosts.flatMap(folderPaths))]} />}
      {isShare && <ShareFields draft={draft} onChange={change} protocol={type} />}
      {type === 'ceph' && <CephFields draft={draft} onChange={change} />}
      <Field
        label={i18n.t('storages.add.name')}
        value={draft.name}
        onValue={(name) => change({ name })}
        hint={i18n.t(type === 'ceph' ? 'storage.form.ceph.name.hint' : 'storages.add.name.hint')}
      />
      {otherHosts.length > 0 && (
        <Checkbox
          label={i18n.t('storages.add.everywhere')}
          checked={addToAll}
          onCheck={setAddToAll}
          hint={i18n.t(type === 'directory' ? 'storages.add.everywhere.hint' : 'storage.form.everywhere.hint', { hosts: formatHosts(otherHosts) })}
        />
      )}
    </FormDialog>
  );
}
