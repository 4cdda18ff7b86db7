import { useState } from 'react';

import type { ApiError, PhysicalDisk, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { formatError } from '../../domain/errors';
import { formatMib } from '../../domain/format';
import { isEvacuated, mostUrgentDisk } from '../../domain/physicalDisks';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState, Status } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useQuery } from '../../session/useQuery';
import { useReloadAfterDialog } from '../../session/useReloadAfterDialog';
import { DiskActions } from './DiskActions';
import { DiskDetails } from './DiskDetails';
import styles from './Disks.module.css';
import { describeMirror, describeUsage, diskTitle, formatTransport, HEALTH_ORDER, HEALTH_TONES } from '../../components/diskLabels';

/** No event tells of a disk that is plugged in, or of a rebuild's progress. */
const POLL_INTERVAL_MS = 10_000;

/** The Disks tab of a host: its physical disks, and below them the details of the selected one. */
export function HostDisks({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  const isConnected = host.link.state === 'connected';
  const { data: disks, error, reload } = useQuery('list_physical_disks', isConnected ? { host: host.id } : undefined, POLL_INTERVAL_MS);
  useReloadAfterDialog(reload);

  if (!disks) {
    return (
      <Card title={i18n.t('disks.title')}>
        <MissingList isConnected={isConnected} error={error} onRetry={reload} />
      </Card>
    );
  }

  return (
    <>
      {error && <Notice tone="warn">{i18n.join(i18n.t('disks.stale'), formatError(error, i18n))}</Notice>}
      <DiskBrowser host={host} disks={disks} onChange={reload} />
    </>
  );
}

function MissingList({ isConnected, error, onRetry }: { isConnected: boolean; error: ApiError | undefined; onRetry: () => void }) {
  const i18n = useI18n();
  if (isConnected && !error) return <EmptyState icon="disk" title={i18n.t('disks.loading')} />;

  if (!error) {
    return (
      <EmptyState icon="disk" title={i18n.t('disks.unknown')}>
        {i18n.t('blocked.link')}
      </EmptyState>
    );
  }

  return (
    <EmptyState icon="error" title={i18n.t('disks.unknown')} actions={<Button onClick={onRetry}>{i18n.t('disks.retry')}</Button>}>
      {formatError(error, i18n)}
    </EmptyState>
  );
}

function DiskBrowser({ host, disks, onChange }: { host: PoolHost; disks: readonly PhysicalDisk[]; onChange: () => void }) {
  const i18n = useI18n();
  // Chosen once, so that the details do not jump when another disk becomes the most urgent.
  const [selectedId, setSelectedId] = useState(mostUrgentDisk(disks)?.id);
  const selected = disks.find(({ id }) => id === selectedId) ?? mostUrgentDisk(disks);

  const columns: readonly Column<PhysicalDisk>[] = [
    {
      id: 'disk',
      label: i18n.t('disks.disk'),
      sortKey: ({ device }) => device,
      cell: (disk) => (
        <>
          <button type="button" className={styles.name} aria-label={diskTitle(disk, i18n)} onClick={() => setSelectedId(disk.id)}>
            {disk.model ?? disk.device}
          </button>
          <CellNote parts={[disk.device, formatTransport(disk)]} />
        </>
      ),
    },
    { id: 'serial', label: i18n.t('disks.serial'), width: 156, cell: ({ serial }) => (serial === undefined ? '–' : <code data-tip={serial}>{serial}</code>) },
    {
      id: 'size',
      label: i18n.t('disks.size'),
      width: 88,
      align: 'end',
      descendingFirst: true,
      sortKey: (disk) => disk.size_mib,
      cell: (disk) => formatMib(disk.size_mib, i18n.locale),
    },
    {
      id: 'health',
      label: i18n.t('disks.health'),
      width: 112,
      sortKey: ({ health }) => HEALTH_ORDER.indexOf(health.state),
      cell: (disk) => <HealthCell disk={disk} />,
    },
    { id: 'usage', label: i18n.t('disks.usage'), sortKey: (disk) => describeUsage(disk, i18n), cell: (disk) => <UsageCell host={host} disk={disk} /> },
    {
      id: 'actions',
      label: i18n.t('table.actions'),
      hideLabel: true,
      width: 168,
      cell: (disk) => <DiskActions host={host} disk={disk} disks={disks} onChange={onChange} />,
    },
  ];

  return (
    <>
      <Card title={i18n.t('disks.title')} hint={i18n.t('disks.hint')}>
        <div className={styles.list}>
          <DataTable
            label={i18n.t('disks.title')}
            rows={disks}
            rowId={({ id }) => id}
            columns={columns}
            currentId={selected?.id}
            onOpen={({ id }) => setSelectedId(id)}
            empty={i18n.t('disks.none')}
          />
        </div>
      </Card>
      {selected && <DiskDetails disk={selected} disks={disks} />}
    </>
  );
}

function HealthCell({ disk: { health } }: { disk: PhysicalDisk }) {
  const i18n = useI18n();
  const temperature = health.temperature_c === undefined ? undefined : i18n.t('disks.temperature.value', { degrees: health.temperature_c });

  return (
    <>
      <Status tone={HEALTH_TONES[health.state]}>{i18n.t(`disks.health.${health.state}`)}</Status>
      {/* A sleeping disk's temperature is that of an earlier check. */}
      <div className={styles.belowStatus}>
        <CellNote parts={[health.is_asleep ? i18n.t('disks.asleep') : temperature]} />
      </div>
    </>
  );
}

function UsageCell({ host, disk }: { host: PoolHost; disk: PhysicalDisk }) {
  const i18n = useI18n();
  const { usage, mirror, signatures, mount_points: mountPoints } = disk;
  const contents = usage === 'has_data' ? signatures : usage === 'other' ? mountPoints : [];

  return (
    <>
      {describeUsage(disk, i18n)}
      <CellNote
        parts={[mirror && describeMirror(mirror, i18n), isEvacuated(disk, host) ? i18n.t('disks.evacuated') : undefined, contents.join(', ')]}
        isAlarming={mirror?.is_degraded === true && mirror.sync_percent === undefined}
      />
    </>
  );
}

function CellNote({ parts, isAlarming = false }: { parts: readonly (string | undefined)[]; isAlarming?: boolean }) {
  const text = parts.filter(Boolean).join(' · ');
  return (
    text !== '' && (
      <small className={styles.note} data-alarming={isAlarming}>
        {text}
      </small>
    )
  );
}
