import type { ReactNode } from 'react';

import { DataTable, type Column } from '../../components/DataTable';
import { formatRate } from '../../domain/format';
import type { Gated } from '../../domain/platformFeatures';
import { degradedServices, hasUnhealthyMember } from '../../domain/serviceMembers';
import { configuredMemberCount, isAutoscaled, serviceLoad } from '../../domain/services';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Card, EmptyState, Status, type Tone } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { ServiceDetails } from './ServiceDetails';
import { countMembers, findServiceRow, healthOf, listServiceRows, SERVICE_HEALTH, type ServiceHealth, type ServiceRow } from './serviceRows';
import styles from './Services.module.css';
import { StackDetails } from './StackDetails';

const HEALTH_TONES: Readonly<Record<ServiceHealth, Tone>> = { degraded: 'no', starting: 'accent', healthy: 'ok', idle: 'plain' };

interface ServiceBrowserProps {
  /** A service ID or a stack name. Without it, the first row is selected. */
  selectedId: string | undefined;
  /** Renders a service's Internet addresses, which belong to another feature. */
  renderIngress: (service: string) => ReactNode;
}

/** The table of services and stacks, and below it the details of the selected one. */
export function ServiceBrowser({ selectedId, renderIngress }: ServiceBrowserProps) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const now = useNow(1000, hasUnhealthyMember(pool));
  const rows = listServiceRows(
    pool,
    session.services.store((state) => state.pending),
  );
  if (rows.length === 0) {
    return (
      <Card>
        <EmptyState icon="service" title={i18n.t('services.empty')}>
          {i18n.t('services.empty.line')}
        </EmptyState>
      </Card>
    );
  }
  const selected = findServiceRow(rows, selectedId) ?? rows[0];
  const select = ({ id }: ServiceRow) => session.view.getState().navigate({ page: 'services', id }, { replace: true });
  const degradedIds = new Set(degradedServices(pool, now).map(({ id }) => id));
  const rateOf = ({ services }: ServiceRow) => services.reduce((sum, { id }) => sum + (serviceLoad(pool, id)?.perSecond ?? 0), 0);
  const columns: readonly Gated<Column<ServiceRow>>[] = [
    {
      id: 'name',
      label: i18n.t('services.name'),
      sortKey: ({ name }) => name,
      cell: (row) => (
        <>
          <button type="button" className={styles.name} onClick={() => select(row)}>
            {row.name}
          </button>{' '}
          {row.kind === 'stack' && <small>{i18n.t('stacks.kind')}</small>}
        </>
      ),
    },
    {
      id: 'health',
      label: i18n.t('services.column.status'),
      width: 156,
      sortKey: ({ services }) => SERVICE_HEALTH.indexOf(healthOf(services, degradedIds)),
      cell: ({ services }) => {
        const health = healthOf(services, degradedIds);
        return <Status tone={HEALTH_TONES[health]}>{i18n.t(`services.health.${health}`)}</Status>;
      },
    },
    {
      id: 'members',
      label: i18n.t('services.column.healthy'),
      width: 132,
      cell: ({ services }) => (countMembers(services).count > 0 ? i18n.t('services.ratio', countMembers(services)) : '–'),
    },
    { id: 'ports', needs: 'load_balancers', label: i18n.t('services.balancing'), cell: (row) => describeListeners(row) || '–' },
    { id: 'scaling', label: i18n.t('services.scaling'), optional: true, cell: (row) => describeScalingBriefly(row, i18n) },
    {
      id: 'rate',
      needs: 'load_balancers',
      label: i18n.t('services.column.rate'),
      width: 110,
      align: 'end',
      descendingFirst: true,
      sortKey: rateOf,
      cell: (row) => (rateOf(row) > 0 ? formatRate(rateOf(row), i18n.locale) : '–'),
    },
  ];
  return (
    <>
      <Card>
        <div className={styles.list}>
          <DataTable
            label={i18n.t('services.title')}
            rows={rows}
            rowId={({ id }) => id}
            columns={session.supported(columns)}
            currentId={selected?.id}
            onOpen={select}
            empty={null}
          />
        </div>
      </Card>
      {selected?.kind === 'service' && <ServiceDetails key={selected.id} reported={selected.reported} ingress={renderIngress(selected.id)} />}
      {selected?.kind === 'stack' && <StackDetails key={selected.id} stack={selected.stack} renderIngress={renderIngress} />}
      {selected?.kind === 'pending' && (
        <Card padded title={selected.name}>
          <p>{i18n.t('services.coming')}</p>
        </Card>
      )}
    </>
  );
}

/** Lists the protocols and ports on which the load balancer listens, such as "HTTPS 443". */
function describeListeners({ services }: ServiceRow): string {
  return services
    .flatMap(({ port, is_http: isHttp, has_certificate: hasTls }) =>
      port === undefined ? [] : `${isHttp ? (hasTls ? 'HTTPS' : 'HTTP') : hasTls ? 'TLS' : 'TCP'} ${String(port)}`,
    )
    .join(' · ');
}

function describeScalingBriefly(row: ServiceRow, i18n: I18n): string {
  if (row.kind === 'pending') return '–';
  if (row.kind === 'stack') return i18n.t('stacks.roles', { count: row.services.length });
  const { scale } = row.reported.service;
  return isAutoscaled(scale)
    ? i18n.t('services.scaling.auto', { min: scale.members_min, max: scale.members_max })
    : i18n.t('services.scaling.fixed', { count: configuredMemberCount(scale) });
}
