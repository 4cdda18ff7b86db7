import { useEffect, useState } from 'react';

import type { Instance, PoolHost } from '../../api/generated/contract';
import { DiskStorageFields } from '../../components/DiskStorageFields';
import { findMissingCephStorage, listCephStorages } from '../../domain/cephDisks';
import { formatDuration, formatList } from '../../domain/format';
import {
  announcedRestart,
  estimateDowntimeMs,
  isAtOrBoundFor,
  migrationRestartReason,
  migrationDisabledReason,
  listDestinationsFor,
} from '../../domain/migration';
import { createHostNamer, formatNameWithNote } from '../../domain/displayNames';
import type { Message } from '../../domain/message';
import { findInstance, type Pool } from '../../domain/pool';
import { endpointsOnHost } from '../../domain/endpoints';
import { hasOverrides, hasStorageChoice, type StorageOverrides } from '../../domain/storageChoice';
import { findSharedStorage } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { wouldLoseBackups } from '../../session/backups';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';

/** Duration of the toast with the instance's new addresses: long enough to pass them on to its users. */
const NEW_ADDRESS_TOAST_MS = 30_000;

/** Dialog that migrates an instance. It asks for the target host and explains the effect on the instance's users. */
export function MigrationDialog({ id, to }: { id: string; to: string | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const pool = session.pool((state) => state.pool);
  const [selectedId, setSelectedId] = useState(to);
  const [chosen, setChosen] = useState<{ target: string; storages: StorageOverrides }>();
  const found = findInstance(pool, id);
  if (!found) return null;
  const { host, instance } = found;
  const namer = createHostNamer(i18n);
  const candidates = listDestinationsFor(pool, host, instance);
  const target = candidates.find((candidate) => candidate.id === selectedId) ?? (selectedId === undefined ? candidates[0] : undefined);
  const blocker = migrationDisabledReason(pool, host, instance);
  const problem = blocker ?? (target ? undefined : describeInvalidTarget(instance, host, pool.hosts.get(selectedId ?? '')));
  const disabledReason = problem && i18n.format(problem);
  const restartCause = migrationRestartReason(instance, host, target ?? host);
  const expectedPauseMs = estimateDowntimeMs(instance);
  const subtitle = !instance.wanted_running
    ? i18n.t('migration.line.offline')
    : restartCause
      ? i18n.t('migration.line.restarts')
      : expectedPauseMs === undefined
        ? i18n.t(instance.engine?.accelerated === false ? 'migration.line.live.emulated' : 'migration.line.live')
        : i18n.t('migration.line.pauses', { time: formatDuration(expectedPauseMs, i18n.locale) });
  const cephStorages = listCephStorages(instance, host).map(({ name }) => name);
  const storages = [...new Set(instance.spec.disks.flatMap(({ storage }) => storage ?? []))].filter((name) => !cephStorages.includes(name));
  const addressList = target ? formatList(endpointsOnHost(pool, instance, target, i18n), i18n.locale) : '';
  // Each host has its own storages, so a choice does not carry over to another target.
  const overrides = chosen && chosen.target === target?.id ? chosen.storages : [];

  const migrate = async (targetId: string) => {
    close();
    const request = { machine: host.id, instance: id, action: { kind: 'move', to: targetId, ...announcedRestart(pool, id, targetId) } } as const;

    try {
      if (hasOverrides(overrides)) await session.platform.call('instance_migrate_to_storages', { ...request, storages: [...overrides] });
      else await session.platform.call('instance_migrate', request);

      if (target && addressList !== '') {
        const values = { name: instance.spec.name, host: namer.within(target), addresses: addressList };
        const isRelevant = (current: Pool) => isAtOrBoundFor(current, id, targetId);
        session.toasts.getState().show({ kind: 'said', message: { key: 'migration.begun.reached', values } }, { durationMs: NEW_ADDRESS_TOAST_MS, isRelevant });
      }
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <FormDialog
      title={i18n.t('migration.ask', { name: formatNameWithNote(instance.spec) })}
      subtitle={subtitle}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(restartCause ? 'migration.yes.restart' : 'migration.yes'), icon: 'migrate', disabledReason }}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && target) void migrate(target.id);
      }}
    >
      {candidates.length > 0 && (
        <Select
          label={i18n.t('migration.target')}
          value={target?.id ?? ''}
          options={[...(target ? [] : [{ value: '', label: '–' }]), ...candidates.map((candidate) => ({ value: candidate.id, label: namer.title(candidate) }))]}
          onValue={setSelectedId}
        />
      )}
      {target && (
        <DiskStorageFields
          instance={instance}
          source={host}
          target={target}
          value={overrides}
          onValue={(next) => setChosen({ target: target.id, storages: next })}
        />
      )}
      {target && !hasStorageChoice(target) && storages.length > 0 && findSharedStorage(instance, host, target) === undefined && (
        <p>{i18n.t('migration.storage', { storage: formatList(storages, i18n.locale), host: namer.within(target) })}</p>
      )}
      {target && cephStorages.length > 0 && <p>{i18n.t('migration.storage.ceph', { storage: formatList(cephStorages, i18n.locale) })}</p>}
      {addressList !== '' && <p>{i18n.join(i18n.t('migration.reached', { addresses: addressList }), i18n.t('virtual_ip.tip'))}</p>}
      {target && session.supports('backups') && (
        <BackupWarning key={target.id} id={id} group={instance.spec.placement?.group ?? undefined} from={host.id} to={target} />
      )}
      {restartCause && <Notice tone="warn">{i18n.format(restartCause)}</Notice>}
      {disabledReason !== undefined && <Notice tone="warn">{disabledReason}</Notice>}
      {blocker?.key === 'cluster_network.blocked.open' && (
        <Button onClick={() => session.view.getState().openDialog({ kind: 'join_cluster_network', from: session.view.getState().dialog })}>
          {i18n.t('cluster_network.join')}
        </Button>
      )}
    </FormDialog>
  );
}

/** Explains why the requested host is not a valid target. */
function describeInvalidTarget(instance: Instance, source: PoolHost, requested: PoolHost | undefined): Message {
  if (requested?.id === source.id) return { key: 'migration.same_host' };
  if (requested?.link.state !== 'connected') return { key: 'migration.unreachable' };
  const storage = findMissingCephStorage(instance, source, requested);
  return storage === undefined ? { key: 'migration.no_cluster_network' } : { key: 'migration.no_ceph', values: { storage } };
}

/** Warns if the target host would not back up the instance, because its backups would otherwise stop unnoticed. */
function BackupWarning({ id, group, from, to }: { id: string; group: string | undefined; from: string; to: PoolHost }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [stopsBackups, setStopsBackups] = useState(false);
  useEffect(() => {
    let isCurrent = true;
    void wouldLoseBackups(platform, { id, group }, from, to.id, to.host?.id).then((result) => isCurrent && setStopsBackups(result));
    return () => {
      isCurrent = false;
    };
  }, [platform, id, group, from, to.id, to.host?.id]);
  return stopsBackups && <Notice tone="warn">{i18n.t('migration.backups', { host: createHostNamer(i18n).within(to) })}</Notice>;
}
