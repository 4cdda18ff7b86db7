// Tables of the networks and firewall groups, each with the instances in it.

import type { Instance } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { formatNameList } from '../../domain/displayNames';
import { listFirewallGroups, listNetworks, type FirewallGroup, type Network } from '../../domain/networks';
import type { Pool } from '../../domain/pool';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';

function memberColumns<Row extends { readonly instances: readonly Instance[] }>(i18n: I18n): readonly Column<Row>[] {
  const members = ({ instances }: Row) => {
    const names = formatNameList(
      instances.map(({ spec }) => spec.name),
      i18n,
    );
    return <span data-tip={names}>{names}</span>;
  };
  return [
    { id: 'members', label: i18n.t('network.column.members'), cell: members },
    {
      id: 'count',
      label: i18n.t('host.instances'),
      width: 92,
      align: 'end',
      descendingFirst: true,
      sortKey: ({ instances }) => instances.length,
      cell: ({ instances }) => instances.length,
    },
  ];
}

export function NetworksCard({ pool }: { pool: Pool }) {
  const i18n = useI18n();
  const nameColumn: Column<Network> = {
    id: 'name',
    label: i18n.t('nav.network'),
    width: 170,
    cell: ({ kind, vlan, name = '' }) => (
      <b data-tip={i18n.t(`network.kind.${kind}.line`)}>
        {vlan === undefined ? i18n.t(`network.kind.${kind}`, { name }) : i18n.t('network.kind.vlan', { vlan })}
      </b>
    ),
  };
  return (
    <Card title={i18n.t('network.networks')}>
      <DataTable
        label={i18n.t('network.networks')}
        rows={listNetworks(pool)}
        rowId={({ id }) => id}
        columns={[nameColumn, ...memberColumns<Network>(i18n)]}
        empty={i18n.t('network.networks.none')}
      />
    </Card>
  );
}

export function FirewallGroupsCard({ pool }: { pool: Pool }) {
  const i18n = useI18n();
  const nameColumn: Column<FirewallGroup> = {
    id: 'name',
    label: i18n.t('network.column.group'),
    width: 130,
    cell: ({ name }) => (name === undefined ? <small>{i18n.t('network.groups.unnamed')}</small> : <b data-tip={name}>{name}</b>),
  };
  return (
    <Card title={i18n.t('network.groups')} hint={i18n.t('network.groups.line')}>
      <DataTable
        label={i18n.t('network.groups')}
        rows={listFirewallGroups(pool)}
        rowId={({ name }) => name ?? ''}
        columns={[nameColumn, ...memberColumns<FirewallGroup>(i18n)]}
        empty={i18n.t('network.groups.none')}
      />
    </Card>
  );
}
