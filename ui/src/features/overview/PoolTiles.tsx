// The summary tiles of the Pool page.

import type { InstanceRecovery } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { Link } from '../../components/Link';
import { trustedFailureReport } from '../../domain/attention';
import { listBackupCoverage, summarizeBackups } from '../../domain/backupCoverage';
import { formatList, formatPartOfTotal, formatPercent } from '../../domain/format';
import { summarizeHa } from '../../domain/highAvailability';
import { findInstance, poolTotals, type Pool } from '../../domain/pool';
import { missesFailover, POOL_PAGE_REPORT_INTERVAL_MS } from '../../domain/recoveryReport';
import { allocatedByStoragePool } from '../../domain/storagePools';
import { useI18n } from '../../i18n/useI18n';
import { Meter, Status, Tile, Tiles } from '../../primitives/Page';
import { tooltipProps } from '../../primitives/Tooltip';
import { useSession } from '../../session';
import { useBackupReports } from '../../session/useBackupReports';
import { useRecoveryReport } from '../../session/useRecoveryReport';
import { useSampledPool } from '../../session/useSampledPool';

/** Resource usage and protection of the whole pool. Each label links to the page with the details. */
export function PoolTiles() {
  const i18n = useI18n();
  const pool = useSampledPool();
  const recoveries = useRecoveryReport(pool.places.size > 0, POOL_PAGE_REPORT_INTERVAL_MS)?.flatMap(({ instances }) => instances);
  if (pool.order.length === 0) return null;
  const totals = poolTotals(pool);
  const storageAllocations = [...allocatedByStoragePool(pool.hosts.values())].map(([name, size]) => i18n.t('overview.disk.on', { name, size }));
  const excluded = storageAllocations.length > 0 ? i18n.t('overview.disk.without', { storages: formatList(storageAllocations, i18n.locale) }) : undefined;
  return (
    <Tiles compact>
      <Tile
        label={
          <Link kind="name" to={{ page: 'hosts' }}>
            {i18n.t('overview.cpu')}
          </Link>
        }
        detail={<Meter label={i18n.t('overview.cpu')} fraction={totals.cpuShare} />}
      >
        {formatPercent(totals.cpuShare, i18n.locale)} <small>{i18n.t('overview.threads', { count: totals.threads })}</small>
      </Tile>
      <AllocationTile label={i18n.t('overview.memory')} page="instances" allocatedMib={totals.memoryAllocated} totalMib={totals.memoryAllocatable} />
      <AllocationTile
        label={i18n.t(excluded === undefined ? 'overview.disk' : 'overview.disk.own')}
        page="storage"
        tip={excluded}
        allocatedMib={totals.diskAllocated}
        totalMib={totals.diskAllocatable}
      />
      {pool.order.length > 1 && <HaTile pool={pool} recoveries={recoveries} />}
      <IfSupported feature="backups">
        <BackupsTile pool={pool} recoveries={recoveries} />
      </IfSupported>
    </Tiles>
  );
}

interface AllocationTileProps {
  label: string;
  page: 'instances' | 'storage';
  tip?: string | undefined;
  allocatedMib: number;
  totalMib: number;
}

function AllocationTile({ label, page, tip, allocatedMib, totalMib }: AllocationTileProps) {
  const i18n = useI18n();
  const { part, whole } = formatPartOfTotal(allocatedMib, totalMib, i18n.locale);
  return (
    <Tile
      label={
        <Link kind="name" to={{ page }} {...(tip !== undefined && tooltipProps(tip))}>
          {label}
        </Link>
      }
      detail={<Meter label={label} fraction={allocatedMib / totalMib} />}
    >
      {part} <small>{i18n.t('map.offers', { whole })}</small>
    </Tile>
  );
}

interface ProtectionTileProps {
  pool: Pool;
  /** Each instance's part of the recovery report, if that is known. */
  recoveries: readonly InstanceRecovery[] | undefined;
}

function HaTile({ pool, recoveries = [] }: ProtectionTileProps) {
  const i18n = useI18n();
  const verdict = trustedFailureReport(
    pool,
    useSession().recovery((state) => state.report),
  )?.recovery.verdict;
  const wantsFailover = ({ instance }: InstanceRecovery) => findInstance(pool, instance)?.instance.copy?.failover === true;
  const unprotected = recoveries.filter((recovery) => wantsFailover(recovery) && missesFailover(recovery)).length;
  const [tone, state] = classifyHa(pool, unprotected);

  // The line is blank until the capacity check completes, and keeps its height so that the map does not move.
  const capacity = verdict === undefined ? '\u00a0' : i18n.t(verdict === 'recoverable' ? 'overview.ha.capacity' : 'overview.ha.no_capacity');
  // Free capacity is of no use without HA, quorum or a replica.
  const detail = state === 'ready' || state === 'preparing' || state === 'unknown' ? capacity : i18n.t(`overview.ha.${state}.line`);

  return (
    <Tile
      label={
        <Link kind="name" to={{ page: 'ha' }}>
          {i18n.t('nav.ha')}
        </Link>
      }
      detail={detail}
    >
      <Status tone={tone}>{i18n.t(`overview.ha.${state}`, { number: unprotected })}</Status>
    </Tile>
  );
}

function classifyHa(pool: Pool, unprotected: number) {
  const ha = summarizeHa(pool);
  if (!ha) return ['plain', 'off'] as const;
  if (ha.state === 'cut_off') return ['no', 'no_quorum'] as const;
  if (ha.state === 'preparing') return ['accent', 'preparing'] as const;
  if (ha.state !== 'ready') return ['plain', 'unknown'] as const;
  if (!ha.toleratesFailure) return ['warn', 'at_risk'] as const;
  return unprotected > 0 ? (['warn', 'unprotected'] as const) : (['ok', 'ready'] as const);
}

function BackupsTile({ pool, recoveries }: ProtectionTileProps) {
  const i18n = useI18n();
  // The backup of an orphan protects nothing that runs.
  const summary = summarizeBackups(listBackupCoverage(pool, useBackupReports()).filter(({ instance }) => instance.left_of === undefined));
  const exposed = recoveries?.filter(({ backup_obstacle: obstacle }) => obstacle !== undefined).length;
  const { failed, blocked, overdue, succeeded, scheduled, runnable, unprotected, unknown, loading } = summary;

  const classify = () => {
    if (failed > 0) return ['no', i18n.t('overview.backups.failed', { count: failed })] as const;
    if (blocked > 0) return ['no', i18n.t('backups.summary.blocked', { number: blocked })] as const;
    if (overdue > 0) return ['warn', i18n.t('overview.backups.overdue', { count: overdue })] as const;
    if (exposed) return ['warn', i18n.t('overview.backups.exposed', { number: exposed })] as const;
    if (succeeded > 0) return [exposed === 0 ? 'ok' : 'plain', i18n.t('overview.backups.succeeded', { count: succeeded })] as const;
    if (unknown + loading > 0) return ['plain', i18n.t('overview.backups.unknown')] as const;
    return ['plain', i18n.t(scheduled > 0 ? 'backups.state.pending' : 'overview.backups.none')] as const;
  };
  const [tone, text] = classify();

  const total = scheduled + unprotected + unknown + loading;
  const detail = total === 0 ? i18n.t('overview.backups.no_disks') : i18n.t('overview.backups.scheduled', { scheduled: runnable, total });
  return (
    <Tile
      label={
        <Link kind="name" to={{ page: 'backups' }}>
          {i18n.t('nav.backups')}
        </Link>
      }
      detail={detail}
    >
      <Status tone={tone}>{text}</Status>
    </Tile>
  );
}
