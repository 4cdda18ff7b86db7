import { useMemo, useState } from 'react';

import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { formatMib, formatPercent } from '../../domain/format';
import type { Pool } from '../../domain/pool';
import { formatStorages, isDefaultStorage, LOCAL_DISK } from '../../domain/storageChoice';
import { listStoragePools } from '../../domain/storagePools';
import { mostUrgentLocation, STORAGE_STATUS_ORDER, usedFraction, type StorageLocation, type StorageMount } from '../../domain/storageUsage';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { Card, Meter, Status } from '../../primitives/Page';
import { useSession, type Session } from '../../session';
import { showCommandError } from '../../session/instances';
import { reopenStorage, setDefaultStorage } from '../../session/storages';
import { locationName, locationTitle, locationType, STATUS_TONES } from './labels';
import { LocationDetails } from './LocationDetails';
import styles from './Storage.module.css';

function buildColumns(i18n: I18n, select: (id: string) => void): readonly Column<StorageLocation>[] {
  const hostNames = ({ mounts }: StorageLocation) => mounts.map(({ host }) => createHostNamer(i18n).title(host)).join(', ');
  const sizeColumn = (id: 'used' | 'free' | 'allocated', sizeOf: (location: StorageLocation) => number | undefined): Column<StorageLocation> => ({
    id,
    label: i18n.t(`storage.column.${id}`),
    width: 92,
    optional: id !== 'free',
    align: 'end',
    descendingFirst: true,
    sortKey: (location) => sizeOf(location) ?? -1,
    cell: (location) => {
      const sizeMib = sizeOf(location);
      return sizeMib === undefined ? '–' : formatMib(sizeMib, i18n.locale);
    },
  });
  return [
    {
      id: 'name',
      label: i18n.t('hosts.column.name'),
      sortKey: (location) => locationName(location, i18n),
      cell: (location) => (
        <span className={styles.nameCell}>
          <button type="button" className={styles.name} aria-label={locationTitle(location, i18n)} onClick={() => select(location.id)}>
            {locationName(location, i18n)}
          </button>
          <RoleBadge location={location} />
        </span>
      ),
    },
    {
      id: 'type',
      label: i18n.t('storage.column.type'),
      width: 104,
      optional: true,
      sortKey: (location) => locationType(location, i18n),
      cell: (location) => <span className={styles.secondary}>{locationType(location, i18n)}</span>,
    },
    {
      id: 'host',
      label: i18n.t('host.title'),
      sortKey: hostNames,
      cell: (location) => {
        const [only, ...others] = location.mounts;
        if (!only || others.length > 0) return <span data-tip={hostNames(location)}>{i18n.t('storage.hosts', { count: location.mounts.length })}</span>;
        return <Link to={{ page: 'host', id: only.host.id, tab: 'storage' }}>{hostNames(location)}</Link>;
      },
    },
    {
      id: 'status',
      label: i18n.t('storage.column.status'),
      width: 140,
      sortKey: ({ status }) => STORAGE_STATUS_ORDER.indexOf(status),
      cell: ({ status }) => <Status tone={STATUS_TONES[status]}>{i18n.t(`storage.status.${status}`)}</Status>,
    },
    {
      id: 'usage',
      label: i18n.t('storage.column.usage'),
      width: 150,
      descendingFirst: true,
      sortKey: ({ space }) => (space ? usedFraction(space) : -1),
      cell: ({ space }) =>
        space && <Meter label={i18n.t('storage.column.usage')} fraction={usedFraction(space)} text={formatPercent(usedFraction(space), i18n.locale)} />,
    },
    sizeColumn('used', ({ space }) => space?.usedMib),
    sizeColumn('free', ({ space }) => space && space.totalMib - space.usedMib),
    sizeColumn('allocated', ({ allocatedMib }) => allocatedMib),
    { id: 'actions', label: i18n.t('hosts.column.actions'), hideLabel: true, width: 54, cell: (location) => <RowMenu location={location} /> },
  ];
}

/** A table of storage locations, and below it the contents of the selected one. */
export function StorageBrowser({ pool, locations }: { pool: Pool; locations: readonly StorageLocation[] }) {
  const i18n = useI18n();
  const [selectedId, setSelectedId] = useState<string | undefined>(undefined);
  const columns = useMemo(() => buildColumns(i18n, setSelectedId), [i18n]);
  const selected = locations.find(({ id }) => id === selectedId) ?? mostUrgentLocation(locations);
  // Keep the default selection, so that the details do not jump when another location becomes the fullest.
  if (selected && selected.id !== selectedId) setSelectedId(selected.id);
  return (
    <>
      <div className={styles.locations}>
        <Card>
          <DataTable
            label={i18n.t('nav.storage')}
            rows={locations}
            rowId={({ id }) => id}
            columns={columns}
            empty={i18n.t('storage.none')}
            currentId={selected?.id}
            onOpen={({ id }) => setSelectedId(id)}
          />
        </Card>
      </div>
      {selected && <LocationDetails key={selected.id} pool={pool} location={selected} />}
    </>
  );
}

/** Whether a host has a choice of default at all. */
function hasAlternative({ host }: StorageMount): boolean {
  return listStoragePools(host).length > 0;
}

/** Marks a location that takes new data first, or none at all. */
function RoleBadge({ location: { mounts } }: { location: StorageLocation }) {
  const i18n = useI18n();
  if (mounts.some(({ storage }) => storage?.is_evacuated)) {
    return (
      <Badge tone="warn" title={i18n.t('storage.evacuated.line')}>
        {i18n.t('storage.evacuated')}
      </Badge>
    );
  }

  const hosts = mounts
    .filter((mount) => hasAlternative(mount) && isDefaultStorage(mount.host, mount.storage))
    .map(({ host }) => createHostNamer(i18n).within(host));
  if (hosts.length === 0) return null;

  return (
    <Badge tone="accent" title={i18n.join(i18n.t('storage.default.on', { hosts: formatNameList(hosts, i18n) }), i18n.t('storage.default.tip'))}>
      {i18n.t('storage.default')}
    </Badge>
  );
}

function findDefaultObstacle({ host, storage }: StorageMount) {
  if (host.link.state !== 'connected') return 'blocked.link';
  if (storage?.kind === 'smb' || storage?.kind === 'ceph') return 'storage.default.unfit';
  if (storage?.is_evacuated) return 'storage.evacuated.line';
  return isDefaultStorage(host, storage) ? 'storage.default.already' : undefined;
}

/** The actions that decide whether a host puts new data on a location. Shared storage has them for each of its hosts. */
function listRoleActions(mount: StorageMount, isShared: boolean, session: Session, i18n: I18n): MenuAction[] {
  if (!hasAlternative(mount)) return [];

  const { host, storage } = mount;
  const name = storage?.name ?? LOCAL_DISK;
  const names = { host: createHostNamer(i18n).within(host), storage: formatStorages([name], i18n) };
  const obstacle = findDefaultObstacle(mount);
  const setDefault: MenuAction = {
    label: i18n.t(isShared ? 'storage.default.set.on' : 'storage.default.set', names),
    disabledReason: obstacle && i18n.t(obstacle),
    run: () => void setDefaultStorage(session, host.id, name, names),
  };
  if (!storage?.is_evacuated) return [setDefault];

  const disabledReason = host.link.state === 'connected' ? undefined : i18n.t('blocked.link');
  return [setDefault, { label: i18n.t('evacuation.reopen'), disabledReason, run: () => void reopenStorage(session, host.id, name) }];
}

function RowMenu({ location }: { location: StorageLocation }) {
  const session = useSession();
  const i18n = useI18n();
  const remove = async (hostId: string, hostName: string, name: string) => {
    try {
      await session.platform.call('host_storage', { machine: hostId, action: { kind: 'remove', name } });
      session.toasts.getState().show({ kind: 'said', message: { key: 'storage.removed', values: { name, host: hostName } } });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  const cephUsers = new Set(location.mounts.flatMap(({ storage }) => storage?.ceph?.user ?? []));
  const keyActions = [...cephUsers].map((user): MenuAction => ({
    label: i18n.t('storage.key.replace', { user }),
    run: () => session.view.getState().openDialog({ kind: 'replace_ceph_key', storage: location.id, user }),
  }));
  const removals = location.mounts.flatMap(({ host, storage }): MenuAction[] => {
    if (!storage) return [];
    const hostName = createHostNamer(i18n).within(host);
    const disabledReason = host.link.state === 'connected' ? undefined : i18n.t('blocked.link');
    return [{ label: i18n.t('storage.remove', { host: hostName }), isDanger: true, disabledReason, run: () => void remove(host.id, hostName, storage.name) }];
  });
  const thinActions = location.mounts
    .filter(({ host }) => host.host?.overcommit && host.link.state === 'connected')
    .map(({ host }): MenuAction => ({
      label: i18n.t('overcommit.thin.host', { host: createHostNamer(i18n).within(host) }),
      run: () => session.view.getState().openDialog({ kind: 'overcommit', host: host.id }),
    }));
  const roleActions = location.mounts.flatMap((mount) => listRoleActions(mount, location.kind === 'shared', session, i18n));
  const actions = [...roleActions, ...thinActions, ...keyActions, ...removals];
  return actions.length > 0 && <MenuButton compact label={i18n.t('hosts.actions', { name: locationTitle(location, i18n) })} actions={actions} />;
}
