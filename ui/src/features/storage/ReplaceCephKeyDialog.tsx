import { useState } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { listStoragePools } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { RejectionNotices } from './RejectionNotices';
import { useStorageAction } from './useStorageAction';

/** Dialog that replaces the key of a cephx user on every connected host that uses a Ceph storage as that user. */
export function ReplaceCephKeyDialog({ storageId, user }: { storageId: string; user: string }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const [key, setKey] = useState('');
  const { perform, isBusy, rejections } = useStorageAction();
  const close = useCloseDialog();
  const nameOn = (host: PoolHost) => listStoragePools(host).find(({ id, ceph }) => id === storageId && ceph?.user === user)?.name;
  const hosts = [...pool.hosts.values()].filter((host) => nameOn(host) !== undefined);
  const connected = hosts.filter(({ link }) => link.state === 'connected');
  const skipped = hosts.filter((host) => !connected.includes(host));
  const formatHosts = (list: readonly PoolHost[]) => formatNameList(list.map(createHostNamer(i18n).within), i18n);
  const blocker = connected.length === 0 ? 'storage.no_host' : key.trim() === '' ? 'storage.key.incomplete' : undefined;
  const replace = async () => {
    const { name, accepted } = await perform(connected, (host) => ({ kind: 'replace_ceph_key', name: nameOn(host) ?? '', request: { key } }));
    if (accepted.length === connected.length) close();
    if (accepted.length > 0)
      session.toasts.getState().show({ kind: 'said', message: { key: 'storage.key.replaced', values: { name, hosts: formatHosts(accepted) } } });
  };
  return (
    <FormDialog
      title={i18n.t('storage.key.title', { user })}
      subtitle={i18n.t('storage.key.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('storage.key.submit'), disabledReason: blocker && i18n.t(blocker) }}
      busyLabel={isBusy ? i18n.t('storage.form.checking') : undefined}
      note={rejections.length > 0 && <RejectionNotices rejections={rejections} />}
      onClose={close}
      onSubmit={() => {
        if (blocker === undefined && !isBusy) void replace();
      }}
    >
      <Field label={i18n.t('storage.key.new')} type="password" value={key} onValue={setKey} hint={i18n.t('storage.form.key.hint')} />
      {skipped.length > 0 && <Notice tone="warn">{i18n.t('storage.key.skipped', { hosts: formatHosts(skipped) })}</Notice>}
    </FormDialog>
  );
}
