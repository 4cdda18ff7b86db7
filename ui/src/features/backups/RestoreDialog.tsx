// Dialog that restores one instance from its backups, or leads to the restore of the entire pool.

import { useCallback, useEffect, useState, type KeyboardEvent } from 'react';

import type { ApiError, BackupLocation, BackupInfo, PoolHost, RestorePoint } from '../../api/generated/contract';
import { activeVirtualIp } from '../../domain/virtualIp';
import type { BackupReport } from '../../domain/backupCoverage';
import { folderAsOf } from '../../domain/backupLocks';
import { backupTargetOf, formatBackupTarget, isSameTarget, listBackupHosts, listBackupPeers, groupBackupsByInstance } from '../../domain/backups';
import { findOffsiteTarget, isRemoteFolder, remoteFolderOf } from '../../domain/backupTargets';
import { formatDateTime } from '../../domain/format';
import { createAgentNamer } from '../../domain/agentNames';
import type { Message } from '../../domain/message';
import { createHostNamer } from '../../domain/displayNames';
import { findInstance } from '../../domain/pool';
import { isRecoveryKey } from '../../domain/recoveryKey';
import { currentNameOf, nameForCopy, nameForOriginal } from '../../domain/recoveryNames';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Select, Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Notice } from '../../primitives/Panel';
import { Progress } from '../../primitives/Progress';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useQuery } from '../../session/useQuery';
import type { OpenDialog } from '../../session/view';
import { AsOfField } from './AsOfField';
import { BrowseFilesButton } from './files/BrowseFilesButton';
import { FolderField } from './FolderField';
import { ErrorNotice } from './ErrorNotice';
import { RestoreStorageFields, type RestoreStorages } from './RestoreStorageFields';
import { useBackupAction } from './useBackupAction';
import { useInitialReport } from './useInitialReport';
import { useLostInstances } from './useLostInstances';
import { useReturnedHost } from './useReturnedHost';

const SOURCE_OWN = 'own';
const SOURCE_FOLDER = 'folder';
const ALL_INSTANCES = 'all';

const NO_BACKUPS_MESSAGES: Readonly<Record<string, Message['key']>> = {
  [SOURCE_OWN]: 'backups.restore.none.own',
  [SOURCE_FOLDER]: 'backups.restore.none.folder',
};

/** A long-lived toast, because the instance appears only when the restore has finished. */
const RESTORE_TOAST_MS = 20_000;

type RestoreRequest = Extract<OpenDialog, { kind: 'restore' }>;

/** Lists the hosts that can take a restored instance. */
function listRestoreHosts(hosts: Iterable<PoolHost>): readonly PoolHost[] {
  return listBackupHosts(hosts).filter(({ link, host }) => link.state === 'connected' && !host?.witness);
}

/** Lets the user pick a host, a source, an instance and a restore point. The backup may come from a failed host. */
export function RestoreDialog({ request }: { request: RestoreRequest }) {
  const { pool } = useSession();
  const [hostId, setHostId] = useState(() => {
    const { hosts } = pool.getState().pool;
    const substitute = hosts.get(request.host)?.host?.witness ? listRestoreHosts(hosts.values())[0] : undefined;
    return substitute?.id ?? request.host;
  });
  const findReturnedHost = useReturnedHost();

  // Each host reads different repositories, so the form starts over when the host changes.
  return <RestoreFormLoader key={hostId} hostId={hostId} request={request} findReturnedHost={findReturnedHost} onHostChange={setHostId} />;
}

interface SharedProps {
  request: RestoreRequest;
  findReturnedHost: (instanceId: string) => PoolHost | undefined;
  onHostChange: (hostId: string) => void;
}

/** Waits for the host's status and the pool's restore points, to which the form defaults. */
function RestoreFormLoader({ hostId, ...shared }: SharedProps & { hostId: string }) {
  const i18n = useI18n();
  const host = useSession().pool((state) => state.pool.hosts.get(hostId));
  const report = useInitialReport(hostId);
  const { data, error } = useQuery('host_backups', { machine: hostId, action: { kind: 'list_restore_points' } });
  const close = useCloseDialog();
  if (!host) return null;
  if (report && (data ?? error)) return <RestoreForm host={host} report={report} points={data?.restore_points?.points} {...shared} />;
  return (
    <Dialog title={i18n.t('backups.restore.title')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <p>{host.link.state === 'connected' ? i18n.t('backups.reading') : i18n.t('instance.stale', { host: createHostNamer(i18n).within(host) })}</p>
    </Dialog>
  );
}

/** `points` is undefined if the host's agent lists only its own repository. */
function RestoreForm({
  host,
  report,
  points,
  request,
  findReturnedHost,
  onHostChange,
}: SharedProps & { host: PoolHost; report: BackupReport; points: readonly RestorePoint[] | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { lost } = useLostInstances();
  const peerName = createAgentNamer(pool, i18n);
  const peers = listBackupPeers(host);
  const restoreHosts = listRestoreHosts(pool.hosts.values());
  const { run, isBusy, error: actionError } = useBackupAction(host.id, 'inline');
  const close = useCloseDialog();
  const config = backupTargetOf(report.status);
  const hasOwnBackups = config !== undefined;
  const { instance: requestedInstanceId, fromOtherHost = false } = request;
  const hasPoints = hasOwnBackups || Boolean(points?.length);
  const isListed =
    points?.some(({ instance, machine }) => (requestedInstanceId === undefined ? machine !== host.host?.id : instance === requestedInstanceId)) === true;
  const needsOtherSource = !isListed && (fromOtherHost || (requestedInstanceId !== undefined && host.id !== request.host));
  // A host without backups of its own is probably the backup target of its peers.
  const likelySource = needsOtherSource && !hasOwnBackups && peers.length > 0 ? host.host?.id : undefined;
  const remoteTargets = report.status?.remote_targets ?? [];
  const likelyRemote = remoteTargets.map(remoteFolderOf).find((remote) => !hasOwnBackups || remote === config.folder);
  /** `SOURCE_OWN`, `SOURCE_FOLDER`, the folder that names a remote target, or the agent ID of a host that stores other hosts' backups. */
  const [source, setSource] = useState(hasPoints && !needsOtherSource ? SOURCE_OWN : (likelyRemote ?? likelySource ?? SOURCE_FOLDER));
  // The error about one source says nothing about the next.
  const [triedSource, setTriedSource] = useState(source);
  const restoreError = triedSource === source ? actionError : undefined;
  const [folder, setFolder] = useState(config && !isRemoteFolder(config.folder) ? config.folder : '');
  const bucket = remoteTargets.find((target) => target.spec.s3 && remoteFolderOf(target) === source);
  const [minute, setMinute] = useState<string>();
  const remoteFolder = minute === undefined ? source : folderAsOf(source, minute);
  const place = source === SOURCE_FOLDER ? { folder: folder.trim() } : isRemoteFolder(source) ? { folder: remoteFolder ?? '' } : { machine: source };
  const isOffsiteCopy = report.status?.jobs?.some(({ offsite }) => offsite && isSameTarget(offsite.copy.target, { folder: '', ...place }));
  const [key, setKey] = useState('');
  const [isKeyVisible, setKeyVisible] = useState(false);
  const [fetched, setListing] = useState<{ place: BackupLocation; found: readonly BackupInfo[] } | undefined>(undefined);
  // A response for another date may arrive after the date was changed.
  const isOfOtherDate = bucket !== undefined && fetched?.place.folder !== remoteFolder;
  const listing = source === SOURCE_OWN && points ? { place: {}, found: points } : isOfOtherDate ? undefined : fetched;
  const [isListRequested, setListRequested] = useState(false);
  const [isSubmitting, setSubmitting] = useState(false);
  const [listError, setListError] = useState<ApiError | undefined>(undefined);
  const [selectedId, setSelectedId] = useState<string | undefined>(undefined);
  const [restorePoint, setRestorePoint] = useState(request.point);
  const [selectedMode, setSelectedMode] = useState<'new' | 'same' | undefined>(undefined);
  const [nameInput, setNameInput] = useState<string | undefined>(undefined);
  const [storages, setStorages] = useState<RestoreStorages>({});

  const fetchListing = useCallback(
    async (location: BackupLocation) => {
      try {
        return { listing: { place: location, found: await session.platform.call('backups_find', { machine: host.id, place: location }) } };
      } catch (thrown) {
        if (!(thrown instanceof CommandRefused)) throw thrown;
        return { error: thrown.error };
      }
    },
    [session, host.id],
  );
  useEffect(() => {
    if (source !== SOURCE_OWN || points) return undefined;
    let isActive = true;
    void fetchListing({}).then((result) => {
      if (!isActive) return;
      setListing(result.listing);
      setListError(result.error);
    });
    return () => {
      isActive = false;
    };
  }, [source, points, fetchListing]);
  const listBackups = async () => {
    if (remoteFolder === undefined) return;
    setListRequested(true);
    setListError(undefined);
    setListing(undefined);
    const result = await fetchListing({ ...place, key: key.trim() });
    setListing(result.listing);
    setListError(result.error);
    setListRequested(false);
  };
  const isListing = isListRequested || (source === SOURCE_OWN && !listing && !listError);
  // In the source fields, Enter lists the backups instead of submitting the form.
  const listOnEnter = (event: KeyboardEvent) => {
    if (event.key !== 'Enter' || event.nativeEvent.isComposing) return;
    event.preventDefault();
    if (!isListing) void listBackups();
  };
  // A malformed key explains the failure, so flag the key field and hide the host's error about the backups.
  const isKeyMalformed = (source === SOURCE_OWN ? restoreError : listError) !== undefined && key.trim() !== '' && !isRecoveryKey(key);

  const instances = groupBackupsByInstance(listing?.found ?? [], (newest) => currentNameOf(pool, lost, newest.instance, newest.name));
  const requestedBackup =
    listing?.found.find(({ backup: id }) => id === request.point) ?? listing?.found.find(({ instance }) => instance === requestedInstanceId);
  const isAll = selectedId === ALL_INSTANCES;
  const selected = isAll
    ? undefined
    : (instances.find(({ id }) => id === selectedId) ?? instances.find(({ backups }) => requestedBackup && backups.includes(requestedBackup)) ?? instances[0]);
  const backup = selected?.backups.find((candidate) => candidate.backup === restorePoint) ?? selected?.backups[0];
  const lockedTarget = source === SOURCE_OWN ? points?.find((point) => point === backup && point.needs_key)?.target : undefined;
  const backupPlace = lockedTarget
    ? { ...(lockedTarget.machine === undefined ? { folder: lockedTarget.folder } : { machine: lockedTarget.machine }), key: key.trim() }
    : listing?.place;
  const existing = backup && findInstance(pool, backup.instance);
  const name = nameInput ?? (selected ? nameForCopy(pool, lost, selected.name) : '');
  const originalName = selected ? nameForOriginal(pool, lost, selected) : '';
  const isNameTaken = selected !== undefined && originalName !== selected.name;
  const otherHost = existing?.host.id === host.id ? undefined : existing?.host;
  const originalHostYields = peers.some((peer) => peer.host === (otherHost?.host?.id ?? backup?.machine));
  // Default to the original identity only for the requested instance, and only if it has no host, or one that would yield to the
  // restored one on returning.
  const mode = selectedMode ?? (backup && fromOtherHost && backup.instance === requestedInstanceId && (originalHostYields || !existing) ? 'same' : 'new');
  // Only a connected host proves that the instance still exists. An unreachable host shows its last known state.
  const existsOnOtherHost = otherHost?.link.state === 'connected';
  const effectiveMode = existsOnOtherHost ? 'new' : mode;

  // If someone else recovers the instance first, the same click would start a second copy of it, or displace it.
  const isRecovery = selectedMode === undefined ? fromOtherHost && selected?.id === requestedInstanceId : selectedMode === 'same';
  const returnedHost = selected && isRecovery ? findReturnedHost(selected.id) : undefined;
  const returnedNote = returnedHost && i18n.t('backups.restore.returned', { name: originalName, host: createHostNamer(i18n).within(returnedHost) });

  const hostReturnNote = i18n.t(originalHostYields ? 'backups.restore.return.linked' : 'backups.restore.return.apart');
  const newInstanceHint = otherHost
    ? i18n.join(
        i18n.t('backups.restore.new.hint'),
        i18n.t('backups.restore.new.unreachable', { host: createHostNamer(i18n).within(otherHost) }),
        hostReturnNote,
      )
    : i18n.t('backups.restore.new.hint');
  const originalIdentityWarning = otherHost
    ? i18n.join(i18n.t('backups.restore.same.unreachable', { host: createHostNamer(i18n).within(otherHost) }), hostReturnNote)
    : existing
      ? i18n.t('backups.restore.same.runs')
      : i18n.join(
          isNameTaken ? i18n.t('backups.restore.same.name_taken', { name: selected.name, restored: originalName }) : undefined,
          i18n.t('backups.restore.same.lost'),
        );
  const warning = returnedNote ?? (backup && effectiveMode === 'same' ? originalIdentityWarning : undefined);
  const addressHint =
    otherHost &&
    i18n.t(activeVirtualIp(pool) === undefined ? 'backups.restore.other_host' : 'backups.restore.other_host.pool', {
      host: createHostNamer(i18n).within(host),
    });
  const hint = mode === 'same' ? addressHint : newInstanceHint;

  // The pool's list has only the jobs' own targets, so nothing else would lead to the copy when one of them is gone.
  const failedTarget = restoreError?.code === 'backup_failed' ? points?.find((point) => point === backup)?.target : undefined;
  const offsiteTarget = failedTarget && findOffsiteTarget(report.status, failedTarget);
  const offsiteName = offsiteTarget && formatBackupTarget(pool, new Map([[host.id, report]]), offsiteTarget, i18n);

  const findDisabledReason = () => {
    if (isListing || isBusy) return i18n.t('backups.busy');
    if (isAll) return undefined;
    if (!backup) return i18n.t('backups.restore.choose');
    if (returnedHost) return i18n.t('dialog.stale.reason');
    if (effectiveMode === 'new' && name.trim() === '') return i18n.t('backups.restore.name.missing');
    return lockedTarget && key.trim() === '' ? i18n.t('restore_points.key.missing') : undefined;
  };
  const disabledReason = findDisabledReason();

  const onStarted = () => {
    const values = { host: createHostNamer(i18n).within(host) };
    session.toasts
      .getState()
      .show({ kind: 'said', message: { key: hasOwnBackups ? 'backups.restore.begun' : 'backups.restore.unset', values } }, { durationMs: RESTORE_TOAST_MS });
    close();
  };
  const restore = async () => {
    if (isAll && listing) session.view.getState().openDialog({ kind: 'pool_restore', host: host.id, place: listing.place });
    if (!backup || !backupPlace) return;
    const order = {
      backup: backup.backup,
      machine: backup.machine,
      instance: backup.instance,
      place: backupPlace,
      ...(effectiveMode === 'new' && { new_name: name.trim() }),
      ...storages,
    };
    setTriedSource(source);
    if (!(await run({ kind: 'restore', order }))) return;
    session.restores.track(effectiveMode === 'new' ? { host: host.id, name: name.trim() } : { host: host.id, name: originalName, instance: backup.instance });
    onStarted();
  };
  const keyField = (reason: string | undefined) => (
    <Field
      type={isKeyVisible ? 'text' : 'password'}
      label={i18n.t('backups.key.typed')}
      hint={i18n.join(i18n.t('backups.key.typed.hint'), reason)}
      value={key}
      onKeyDown={source === SOURCE_OWN ? undefined : listOnEnter}
      problem={isKeyMalformed ? i18n.t('backups.key.typed.bad') : undefined}
      onValue={(value) => {
        setKey(value);
        setListError(undefined);
      }}
      accessory={<Button onClick={() => setKeyVisible(!isKeyVisible)}>{i18n.t(isKeyVisible ? 'backups.key.hide' : 'backups.key.show')}</Button>}
    />
  );
  return (
    <FormDialog
      title={i18n.t('backups.restore.title')}
      subtitle={i18n.join(
        i18n.t('backups.restore.line', { host: createHostNamer(i18n).within(host) }),
        report.status && !hasOwnBackups ? i18n.t('backups.restore.line.unset') : undefined,
      )}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(isAll ? 'pool_restore.show_plan' : 'backups.restore.yes'), icon: 'rewind', disabledReason }}
      note={
        <>
          {isSubmitting ? (
            <Progress text={i18n.t('backups.restore.opening')} percent={null} />
          ) : (
            warning !== undefined && <Notice tone="warn">{warning}</Notice>
          )}
          {!isKeyMalformed && <ErrorNotice error={listError ?? restoreError ?? report.error} />}
          {offsiteName !== undefined && !isKeyMalformed && <p>{i18n.t('backups.restore.offsite', { target: offsiteName })}</p>}
        </>
      }
      onClose={close}
      onSubmit={() => {
        if (disabledReason !== undefined) return;
        setSubmitting(true);
        void restore().finally(() => setSubmitting(false));
      }}
    >
      {restoreHosts.length > 1 && (
        <Select
          label={i18n.t('backups.restore.to')}
          value={host.id}
          options={restoreHosts.map((option) => ({ value: option.id, label: createHostNamer(i18n).title(option) }))}
          onValue={onHostChange}
        />
      )}
      <Select
        label={i18n.t('backups.restore.from')}
        value={source}
        options={[
          ...(hasPoints ? [{ value: SOURCE_OWN, label: i18n.t(points ? 'restore_points.source' : 'backups.restore.own') }] : []),
          { value: SOURCE_FOLDER, label: i18n.t('backups.restore.folder') },
          ...remoteTargets.map((target) => ({ value: remoteFolderOf(target), label: i18n.t('backup_targets.source', { name: target.spec.name }) })),
          // Offer this even if the host has no peers left: the host that made the backups may have failed.
          ...(host.host ? [{ value: host.host.id, label: i18n.t('backups.restore.held') }] : []),
          ...peers.map((peer) => ({ value: peer.host, label: i18n.t('backups.restore.host', { host: peerName(peer.host, peer.name) }) })),
        ]}
        onValue={(value) => {
          setListing(undefined);
          setListError(undefined);
          setSelectedId(undefined);
          setStorages({});
          setMinute(undefined);
          setSource(value);
        }}
      />
      {source !== SOURCE_OWN && (
        <>
          {source === SOURCE_FOLDER && <FolderField host={host} value={folder} onValue={setFolder} onKeyDown={listOnEnter} />}
          {bucket && (
            <AsOfField
              hostId={host.id}
              targetId={bucket.id}
              minute={minute}
              onMinute={(value) => {
                setListing(undefined);
                setListError(undefined);
                setMinute(value);
              }}
            />
          )}
          {keyField(isOffsiteCopy ? i18n.t('offsite.key.hint') : undefined)}
          <Button icon="search" disabledReason={isListing ? i18n.t('backups.busy') : undefined} onClick={() => void listBackups()}>
            {i18n.t('backups.restore.find')}
          </Button>
        </>
      )}
      {listing && instances.length === 0 && (
        <p>
          {i18n.join(
            i18n.t(NO_BACKUPS_MESSAGES[source] ?? 'backups.restore.none', { host: createHostNamer(i18n).within(host) }),
            fetched?.place.key === '' ? i18n.t('backups.restore.none.key') : undefined,
          )}
        </p>
      )}
      {instances.length > 0 && requestedInstanceId !== undefined && !requestedBackup && <Notice tone="warn">{i18n.t('backups.restore.none.instance')}</Notice>}
      {instances.length > 0 && (
        <Select
          label={i18n.t('backups.restore.instance')}
          value={selected?.id ?? ALL_INSTANCES}
          options={[
            ...(source === SOURCE_OWN ? [] : [{ value: ALL_INSTANCES, label: i18n.t('backups.restore.all') }]),
            ...instances.map(({ id, name: instanceName, hostName, backups }) => ({
              value: id,
              label:
                source === SOURCE_OWN && instances.every((other) => other.id === id || other.name !== instanceName)
                  ? instanceName
                  : i18n.t('backups.restore.instance.of', { name: instanceName, host: peerName(backups[0]?.machine ?? '', hostName) }),
            })),
          ]}
          {...(isAll && { hint: i18n.t('backups.restore.all.hint') })}
          onValue={(id) => {
            setSelectedId(id);
            setRestorePoint(undefined);
            setStorages({});
            setNameInput(undefined);
          }}
        />
      )}
      {selected && backup && (
        <>
          <Select
            label={i18n.t('backups.restore.point')}
            value={backup.backup}
            options={selected.backups.map((point) => ({
              value: point.backup,
              label: formatDateTime(new Date(point.taken_at), i18n.locale),
            }))}
            onValue={setRestorePoint}
          />
          {lockedTarget && keyField(i18n.t('restore_points.key.hint', { host: backup.machine_name }))}
          {backupPlace && (
            <Actions>
              <BrowseFilesButton host={host.id} backup={backup} place={backupPlace} />
            </Actions>
          )}
          {!existsOnOtherHost && !returnedHost && (
            <Select
              label={i18n.t('backups.restore.as')}
              value={mode}
              options={[
                { value: 'new', label: i18n.t('backups.restore.new') },
                { value: 'same', label: i18n.t(isNameTaken ? 'backups.restore.same.renamed' : 'backups.restore.same') },
              ]}
              {...(hint !== undefined && { hint })}
              onValue={(value) => setSelectedMode(value === 'same' ? 'same' : 'new')}
            />
          )}
          {effectiveMode === 'new' && !returnedHost && <Field label={i18n.t('backups.restore.name')} value={name} onValue={setNameInput} />}
          <RestoreStorageFields host={host} disks={existing?.instance.spec.disks ?? []} value={storages} onValue={setStorages} />
        </>
      )}
    </FormDialog>
  );
}
