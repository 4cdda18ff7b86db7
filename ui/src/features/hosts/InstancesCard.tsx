import { useMemo } from 'react';

import type { Instance, PoolHost } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { formatMib, formatPercent } from '../../domain/format';
import { displayPhaseOf, isTransitional, phaseOf, type DisplayPhase } from '../../domain/lifecycle';
import type { Gated } from '../../domain/platformFeatures';
import { NO_INSTANCES } from '../../domain/pool';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Card, type Tone } from '../../primitives/Page';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';
import styles from './Host.module.css';

const PHASE_TONES: Partial<Record<DisplayPhase, Tone>> = { ready: 'ok', degraded: 'no', update_failed: 'warn', paused: 'warn', crashed: 'no', failed: 'no' };

const addressOf = ({ address, lan_address: lanAddress }: Instance) => lanAddress ?? address ?? '';
const cpuFractionOf = ({ usage, spec }: Instance) => (usage?.cpu_percent ?? 0) / (100 * spec.vcpus);

function buildColumns(isConnected: boolean, i18n: I18n): readonly Gated<Column<Instance>>[] {
  const stateOf = (instance: Instance) => i18n.t(isConnected ? `phase.${displayPhaseOf(instance)}` : 'instance.unreached');
  const toneOf = (instance: Instance) =>
    isConnected ? (PHASE_TONES[displayPhaseOf(instance)] ?? (isTransitional(phaseOf(instance)) ? 'accent' : 'plain')) : 'plain';
  return [
    {
      id: 'name',
      label: i18n.t('hosts.column.name'),
      sortKey: ({ spec }) => spec.name,
      cell: ({ id, spec }) => (
        <>
          <Link kind="name" to={{ page: 'instance', id }}>
            {spec.name}
          </Link>{' '}
          <small>{spec.note}</small>
        </>
      ),
    },
    {
      id: 'state',
      label: i18n.t('hosts.column.state'),
      width: 124,
      sortKey: stateOf,
      cell: (instance) => (
        <Badge tone={toneOf(instance)}>
          <span className={styles.capitalized}>{stateOf(instance)}</span>
        </Badge>
      ),
    },
    {
      id: 'address',
      needs: 'networks',
      label: i18n.t('host.instances.address'),
      width: 130,
      sortKey: addressOf,
      cell: (instance) => <code>{addressOf(instance)}</code>,
    },
    {
      id: 'cpu',
      label: i18n.t('host.cpu'),
      width: 70,
      align: 'end',
      descendingFirst: true,
      sortKey: cpuFractionOf,
      cell: (instance) => isConnected && instance.usage && formatPercent(cpuFractionOf(instance), i18n.locale),
    },
    {
      id: 'memory',
      label: i18n.t('host.memory'),
      width: 96,
      align: 'end',
      descendingFirst: true,
      sortKey: ({ spec }) => spec.memory_mib,
      cell: ({ spec }) => formatMib(spec.memory_mib, i18n.locale),
    },
  ];
}

/** A short table of a host's instances. The Instances tab has filters and bulk actions. */
export function InstancesCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const instances = useSampledPool().instances.get(host.id) ?? NO_INSTANCES;
  const isConnected = host.link.state === 'connected';
  const columns = useMemo(() => session.supported(buildColumns(isConnected, i18n)), [session, isConnected, i18n]);
  return (
    <Card title={i18n.t('host.instances')}>
      <DataTable
        label={i18n.t('host.instances')}
        rows={instances}
        rowId={({ id }) => id}
        columns={columns}
        initialSort={{ column: 'name', descending: false }}
        empty={i18n.t(
          !isConnected
            ? 'host.instances.unknown'
            : host.host?.witness
              ? 'host.blocked.witness'
              : host.draining
                ? 'host.instances.drained'
                : 'host.instances.none',
        )}
        onOpen={({ id }) => session.view.getState().navigate({ page: 'instance', id })}
      />
    </Card>
  );
}
