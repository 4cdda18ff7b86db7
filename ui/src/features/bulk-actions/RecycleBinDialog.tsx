import { useCallback, useEffect, useState } from 'react';

import type { RecycleBinItem } from '../../api/generated/contract';
import { formatMib, formatTimestamp } from '../../domain/format';
import { createHostNamer, formatNameWithNote } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Actions } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { purgeFromRecycleBin, restoreFromRecycleBin } from '../../session/recycleBin';
import { showCommandError } from '../../session/instances';
import styles from './RecycleBinDialog.module.css';

function toTarget({ machine: host, deleted }: RecycleBinItem) {
  return { host, instance: deleted };
}

/** Lists the deleted instances on all reachable hosts, and restores or permanently deletes them. */
export function RecycleBinDialog() {
  const session = useSession();
  const i18n = useI18n();
  const [items, setItems] = useState<readonly RecycleBinItem[] | undefined>(undefined);
  const { platform, toasts } = session;
  const reload = useCallback(
    () =>
      platform.call('recycle_bin_list', {}).then(setItems, (thrown: unknown) => {
        showCommandError(toasts, thrown);
        setItems([]);
      }),
    [platform, toasts],
  );
  useEffect(() => {
    void reload();
  }, [reload]);
  const [isBusy, setBusy] = useState(false);
  const restoreAll = async (targets: readonly RecycleBinItem[]) => {
    setBusy(true);
    await restoreFromRecycleBin(session, targets.map(toTarget));
    await reload();
    setBusy(false);
  };
  const [isConfirming, setConfirming] = useState(false);
  const purgeAll = async (targets: readonly RecycleBinItem[]) => {
    setConfirming(false);
    setBusy(true);
    await purgeFromRecycleBin(session, targets.map(toTarget));
    await reload();
    setBusy(false);
  };
  return (
    <Dialog title={i18n.t('recycle_bin.title')} closeLabel={i18n.t('dialog.close')} onClose={() => session.view.getState().openDialog(undefined)}>
      <p className={styles.line}>{i18n.t('recycle_bin.line')}</p>
      {items !== undefined && items.length > 1 && (
        <Actions>
          <Button icon="again" disabledReason={isBusy ? i18n.t('recycle_bin.busy') : undefined} onClick={() => void restoreAll(items)}>
            {i18n.t('recycle_bin.restore.all', { count: items.length })}
          </Button>
          <Button
            icon="bin"
            kind={isConfirming ? 'danger' : 'quiet'}
            disabledReason={isBusy ? i18n.t('recycle_bin.busy') : undefined}
            onBlur={() => setConfirming(false)}
            onClick={() => (isConfirming ? void purgeAll(items) : setConfirming(true))}
          >
            {i18n.t(isConfirming ? 'recycle_bin.purge.all.sure' : 'recycle_bin.purge.all', { count: items.length })}
          </Button>
        </Actions>
      )}
      {items?.length === 0 && <p className={styles.empty}>{i18n.t('recycle_bin.none')}</p>}
      <ul className={styles.list}>
        {items?.map((item) => (
          <RecycleBinRow key={item.deleted.id} item={item} onChanged={reload} />
        ))}
      </ul>
    </Dialog>
  );
}

function RecycleBinRow({ item, onChanged }: { item: RecycleBinItem; onChanged: () => Promise<void> }) {
  const session = useSession();
  const i18n = useI18n();
  const now = new Date(useNow(60_000));
  const [isConfirming, setConfirming] = useState(false);
  const [isBusy, setBusy] = useState(false);
  const host = session.pool((state) => state.pool.hosts.get(item.machine));
  const { deleted } = item;
  const name = formatNameWithNote(deleted.spec);
  const runAction = async (action: () => Promise<unknown>) => {
    setBusy(true);
    await action().catch((thrown: unknown) => showCommandError(session.toasts, thrown));
    await onChanged();
    setBusy(false);
  };
  const purge = () => session.platform.call('purge_deleted_instance', { host: item.machine, id: deleted.id });
  const disabledReason = isBusy ? i18n.t('recycle_bin.busy') : undefined;
  return (
    <li>
      <div>
        <b>{name}</b> {host && i18n.t('instance.on', { host: createHostNamer(i18n).within(host) })}
        <small>
          {i18n.t('recycle_bin.facts', {
            at: formatTimestamp(new Date(deleted.deleted_at), now, i18n.locale),
            until: formatTimestamp(new Date(deleted.kept_until), now, i18n.locale),
            // Show at least 1 MiB: a new instance has written almost nothing but still has a disk.
            size: formatMib(Math.max(1, deleted.occupied_mib), i18n.locale),
          })}
        </small>
      </div>
      <Button
        icon="again"
        disabledReason={disabledReason}
        aria-label={i18n.t('recycle_bin.restore.label', { name })}
        onClick={() => void runAction(() => restoreFromRecycleBin(session, [toTarget(item)]))}
      >
        {i18n.t('recycle_bin.restore')}
      </Button>
      <Button
        icon="bin"
        kind={isConfirming ? 'danger' : 'quiet'}
        disabledReason={disabledReason}
        aria-label={i18n.t(isConfirming ? 'recycle_bin.purge.sure.label' : 'recycle_bin.purge.label', { name })}
        onBlur={() => setConfirming(false)}
        onClick={() => (isConfirming ? void runAction(purge) : setConfirming(true))}
      >
        {i18n.t(isConfirming ? 'recycle_bin.purge.sure' : 'recycle_bin.purge')}
      </Button>
    </li>
  );
}
