import type { PoolHost } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { createHostNamer } from '../../domain/displayNames';
import { HOST_TAB_FEATURES } from '../../domain/platformFeatures';
import type { HostTab } from '../../domain/route';
import { HostClusterNetworkCard } from '../../features/cluster-network/HostClusterNetworkCard';
import { HostDisks } from '../../features/disks/HostDisks';
import { HostFailbackSection } from '../../features/ha/FailbackSection';
import { HostFailureCard } from '../../features/ha/HostFailureCard';
import { HostActionBar } from '../../features/hosts/HostActionBar';
import { HostDevices } from '../../features/hosts/HostDevices';
import { HostNetworkCard } from '../../features/hosts/HostNetworkCard';
import { HostOverview } from '../../features/hosts/HostOverview';
import { HostSummary } from '../../features/hosts/HostSummary';
import { HostSystem } from '../../features/hosts/HostSystem';
import { InterfacesCard } from '../../features/hosts/InterfacesCard';
import { HostLogsTab, HostShellTab } from '../../features/hosts/HostTerminalTabs';
import { HostGatewayCard } from '../../features/ingress/GatewayCards';
import { InstanceTable } from '../../features/list/InstanceTable';
import { MaintenanceButton } from '../../features/maintenance/MaintenanceButton';
import { MaintenanceCard } from '../../features/maintenance/MaintenanceCard';
import { HostMetrics } from '../../features/metrics/HostMetrics';
import { ExposuresCard } from '../../features/network/ExposuresCard';
import { HostStorage } from '../../features/storage/HostStorage';
import { TaskTable } from '../../features/tasks/TaskTable';
import { UpsCard } from '../../features/ups/UpsCard';
import { useI18n } from '../../i18n/useI18n';
import { Card, Columns, EmptyState, Page } from '../../primitives/Page';
import { Tabs } from '../../primitives/Tabs';
import { useSession } from '../../session';
import { onDemand } from '../onDemand';

const HostShell = onDemand(async () => (await import('../../features/console/Console')).HostShell);
const SimulatedHostCard = onDemand(async () => (await import('../../features/practice/SimulatedHostCard')).SimulatedHostCard);

const TABS: readonly HostTab[] = ['overview', 'instances', 'metrics', 'storage', 'disks', 'network', 'devices', 'shell', 'logs', 'system', 'tasks'];
/** An ingress gateway runs no instances and stores nothing. */
const NON_GATEWAY_TABS: readonly HostTab[] = ['instances', 'storage', 'disks', 'devices'];
const SELF_SCROLLING_TABS: readonly HostTab[] = ['shell', 'logs'];

export function HostPage({ id, tab }: { id: string; tab: HostTab }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => state.pool.hosts.get(id));
  const isLoaded = session.pool((state) => state.read);
  if (!host) {
    return (
      <Page title={i18n.t('host.title')}>
        {isLoaded && (
          <Card>
            <EmptyState icon="host" title={i18n.t('host.gone')} actions={<Link to={{ page: 'hosts' }}>{i18n.t('host.gone.list')}</Link>} />
          </Card>
        )}
      </Page>
    );
  }
  // The web console has no shell on any host.
  const isOffered = (candidate: HostTab) => session.supports(HOST_TAB_FEATURES[candidate]) && !(candidate === 'shell' && session.platform.account);
  const tabs = TABS.filter((candidate) => isOffered(candidate) && !(host.host?.door && NON_GATEWAY_TABS.includes(candidate)));
  const selected = tabs.includes(tab) ? tab : 'overview';
  return (
    // The key keeps input and open streams from carrying over to another host.
    <Page
      key={id}
      title={createHostNamer(i18n).title(host)}
      summary={<HostSummary host={host} />}
      actions={
        <HostActionBar host={host}>
          <MaintenanceButton host={host} />
        </HostActionBar>
      }
      fill={SELF_SCROLLING_TABS.includes(selected)}
    >
      <Tabs
        label={i18n.t('host.title')}
        tabs={tabs.map((candidate) => ({ id: candidate, label: i18n.t(`host.tab.${candidate}`) }))}
        selected={selected}
        onSelect={(next) => session.view.getState().navigate({ page: 'host', id, tab: next })}
      >
        {session.platform.practice && selected === 'overview' && <SimulatedHostCard id={id} />}
        <HostTabContent host={host} tab={selected} />
      </Tabs>
    </Page>
  );
}

function HostTabContent({ host, tab }: { host: PoolHost; tab: HostTab }) {
  switch (tab) {
    case 'instances':
      return <InstanceTable hostId={host.id} />;
    case 'metrics':
      return <HostMetrics host={host} />;
    case 'storage':
      return <HostStorage host={host} />;
    case 'disks':
      return <HostDisks host={host} />;
    case 'network':
      return (
        <>
          <Columns
            equal
            main={host.host && <HostNetworkCard info={host.host} />}
            aside={host.host?.door ? <HostGatewayCard host={host} /> : <HostClusterNetworkCard host={host} />}
          />
          <InterfacesCard host={host} />
          {!host.host?.door && <HostGatewayCard host={host} />}
          <ExposuresCard host={host} />
        </>
      );
    case 'devices':
      return <HostDevices host={host} />;
    case 'shell':
      return (
        <HostShellTab host={host}>
          <HostShell host={host} />
        </HostShellTab>
      );
    case 'logs':
      return <HostLogsTab host={host} />;
    case 'system':
      return <HostSystem host={host} ups={<UpsCard host={host} />} />;
    case 'tasks':
      return <TaskTable hostId={host.id} />;
    default:
      return (
        <HostOverview
          host={host}
          failback={<HostFailbackSection hostId={host.id} />}
          maintenance={<MaintenanceCard host={host} />}
          gateway={<GatewayOverview host={host} />}
          failureImpact={<HostFailureCard host={host} />}
        />
      );
  }
}

function GatewayOverview({ host }: { host: PoolHost }) {
  return (
    <>
      <HostGatewayCard host={host} />
      <ExposuresCard host={host} />
    </>
  );
}
