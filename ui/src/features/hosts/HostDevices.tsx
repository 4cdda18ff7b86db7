import type { HardwareSupport, HostDevice, Instance, PoolHost, SharedFolder } from '../../api/generated/contract';
import { DataTable, type Column } from '../../components/DataTable';
import { Link } from '../../components/Link';
import { formatNameList } from '../../domain/displayNames';
import { NO_INSTANCES } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Card, EmptyState, Status } from '../../primitives/Page';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';

/** The obstacles that the host's administrator can remove for many devices at once. */
const HOST_WIDE_OBSTACLES = ['not_privileged', 'no_iommu'] as const;

/** The USB and PCI devices and the folders that a host can give to its instances. */
export function HostDevices({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  const instances = useSession().pool(({ pool }) => pool.instances.get(host.id) ?? NO_INSTANCES);
  const support = host.host?.hardware;
  if (!support) {
    return (
      <Card title={i18n.t('devices.title')}>
        <EmptyState icon="card" title={i18n.t('devices.unknown')}>
          {i18n.t('blocked.link')}
        </EmptyState>
      </Card>
    );
  }
  return (
    <>
      {HOST_WIDE_OBSTACLES.filter((obstacle) => support.devices.some((device) => device.obstacle === obstacle)).map((obstacle) => (
        <Notice key={obstacle} tone="warn">
          {i18n.t(`devices.remedy.${obstacle}`)}
        </Notice>
      ))}
      <DevicesCard support={support} instances={instances} />
      <FoldersCard support={support} instances={instances} />
    </>
  );
}

interface CardProps {
  support: HardwareSupport;
  instances: readonly Instance[];
}

function DevicesCard({ support, instances }: CardProps) {
  const i18n = useI18n();
  const renderState = ({ used_by: id, obstacle }: HostDevice) => {
    if (id !== null) return <Link to={{ page: 'instance', id, tab: 'hardware' }}>{instances.find((instance) => instance.id === id)?.spec.name ?? id}</Link>;
    if (obstacle === null) return <Status tone="ok">{i18n.t('devices.available')}</Status>;
    return <small data-tip={i18n.t(`devices.obstacle.${obstacle}`)}>{i18n.t(`devices.obstacle.${obstacle}`)}</small>;
  };
  const busOf = ({ bus, is_gpu: isGpu }: HostDevice) => i18n.t(isGpu ? 'devices.gpu' : `devices.bus.${bus}`);
  const columns: readonly Column<HostDevice>[] = [
    {
      id: 'name',
      label: i18n.t('hardware.device'),
      sortKey: ({ name }) => name,
      cell: ({ name, model }) => <span data-tip={`${name} (${model})`}>{name}</span>,
    },
    { id: 'bus', label: i18n.t('images.column.type'), width: 84, sortKey: busOf, cell: busOf },
    { id: 'address', label: i18n.t('devices.address'), width: 116, sortKey: ({ address }) => address, cell: ({ address }) => <code>{address}</code> },
    { id: 'model', label: i18n.t('devices.model'), width: 110, optional: true, cell: ({ model }) => <code>{model}</code> },
    {
      id: 'group',
      label: i18n.t('devices.iommu_group'),
      width: 112,
      align: 'end',
      sortKey: ({ iommu_group: group }) => group ?? -1,
      cell: ({ iommu_group: group }) => group ?? '–',
    },
    { id: 'state', label: i18n.t('images.column.used'), cell: renderState },
  ];
  return (
    <Card title={i18n.t('devices.title')} hint={i18n.t('devices.hint')}>
      <DataTable
        label={i18n.t('devices.title')}
        rows={support.devices}
        rowId={({ bus, address }) => `${bus}/${address}`}
        columns={columns}
        empty={i18n.t('devices.none')}
      />
    </Card>
  );
}

function FoldersCard({ support, instances }: CardProps) {
  const i18n = useI18n();
  const usersOf = ({ name }: SharedFolder) =>
    instances.filter(({ spec }) => spec.hardware?.shared_folders?.some((mount) => mount.name === name)).map(({ spec }) => spec.name);
  const columns: readonly Column<SharedFolder>[] = [
    { id: 'name', label: i18n.t('start.name'), width: 170, cell: ({ name }) => name },
    { id: 'path', label: i18n.t('devices.folders.path'), cell: ({ path }) => <code data-tip={path}>{path}</code> },
    { id: 'users', label: i18n.t('images.column.used'), cell: (folder) => formatNameList(usersOf(folder), i18n) || <small>{i18n.t('images.unused')}</small> },
  ];
  return (
    <Card title={i18n.t('devices.folders')}>
      <DataTable
        label={i18n.t('devices.folders')}
        rows={support.shared_folders}
        rowId={({ name }) => name}
        columns={columns}
        empty={i18n.join(i18n.t('devices.folders.none'), i18n.t('devices.folders.how'))}
      />
    </Card>
  );
}
