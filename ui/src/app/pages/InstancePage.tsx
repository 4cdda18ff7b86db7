import { INSTANCE_TAB_FEATURES } from '../../domain/platformFeatures';
import { findInstance } from '../../domain/pool';
import type { InstanceTab } from '../../domain/route';
import { InstanceBackups } from '../../features/backups/InstanceBackups';
import { FirewallTab } from '../../features/firewall/FirewallTab';
import { InternetAccessSection } from '../../features/ingress/IngressForwards';
import { ContainersTab } from '../../features/instances/app/ContainersTab';
import { ConsoleToolbar } from '../../features/instances/ConsoleToolbar';
import { ContainerTab } from '../../features/instances/container/ContainerTab';
import { HardwareTab } from '../../features/instances/hardware/HardwareTab';
import { HaTab } from '../../features/instances/HaTab';
import { InstanceFrame } from '../../features/instances/InstanceFrame';
import { NetworkTab } from '../../features/instances/NetworkTab';
import { OverviewTab } from '../../features/instances/OverviewTab';
import { UnprotectedCopyCard } from '../../features/instances/RehearsalCard';
import { SnapshotsTab } from '../../features/instances/SnapshotsTab';
import type { InstanceProps } from '../../features/instances/useInstance';
import { InstanceMetrics } from '../../features/metrics/InstanceMetrics';
import { InstanceNamesCard } from '../../features/names/NameSwitch';
import { InstanceHistory } from '../../features/tasks/InstanceHistory';
import { useI18n } from '../../i18n/useI18n';
import type { ContainerStream } from '../../platform/platform';
import { useSession } from '../../session';
import { onDemand } from '../onDemand';

// The terminal and the VNC client are large.
const Console = onDemand(async () => (await import('../../features/console/Console')).Console);
const ContainerTerminal = onDemand(async () => (await import('../../features/console/Console')).ContainerTerminal);
const GuestDisplay = onDemand(async () => (await import('../../features/console/GuestDisplay')).GuestDisplay);
const SimulatedInstanceCard = onDemand(async () => (await import('../../features/practice/SimulatedInstanceCard')).SimulatedInstanceCard);

export function InstancePage({ id, tab }: { id: string; tab: InstanceTab }) {
  const session = useSession();
  const i18n = useI18n();
  const isApp = session.pool(({ pool }) => findInstance(pool, id)?.instance.app !== undefined);
  const isContainer = session.pool(({ pool }) => findInstance(pool, id)?.instance.container !== undefined);
  const tabs = [
    { id: 'overview', label: i18n.t('instance.tab.overview') },
    ...(isApp || isContainer || tab === 'containers' ? [{ id: 'containers', label: i18n.t(isContainer ? 'apps.container' : 'apps.containers') } as const] : []),
    { id: 'console', label: i18n.t('instance.tab.console') },
    { id: 'metrics', label: i18n.t('metrics.tab') },
    { id: 'hardware', label: i18n.t('instance.tab.hardware') },
    { id: 'network', label: i18n.t('instance.tab.network') },
    { id: 'firewall', label: i18n.t('firewall.tab') },
    { id: 'snapshots', label: i18n.t('instance.tab.snapshots') },
    { id: 'backups', label: i18n.t('instance.tab.backups') },
    { id: 'ha', label: i18n.t('instance.tab.ha') },
    { id: 'tasks', label: i18n.t('task.tab.tasks') },
  ] as const;
  const supportedTabs = tabs.filter((candidate) => session.supports(INSTANCE_TAB_FEATURES[candidate.id]));
  return <InstanceFrame key={id} id={id} tab={tab} tabs={supportedTabs} renderTab={(found) => <TabContent tab={tab} {...found} />} />;
}

function TabContent({ tab, host, instance }: InstanceProps & { tab: InstanceTab }) {
  const { practice } = useSession().platform;
  switch (tab) {
    case 'containers': {
      const renderTerminal = (stream: ContainerStream, label: string) => <ContainerTerminal host={host} stream={stream} label={label} />;
      const props = { host, instance, renderTerminal };
      return instance.container ? <ContainerTab {...props} status={instance.container} /> : <ContainersTab {...props} />;
    }
    case 'console':
    case 'display':
      return (
        <>
          <ConsoleToolbar host={host} instance={instance} selected={tab} />
          {tab === 'console' ? <Console host={host} instance={instance} /> : <GuestDisplay host={host} instance={instance} />}
        </>
      );
    case 'metrics':
      return <InstanceMetrics host={host} instance={instance} />;
    case 'hardware':
      return <HardwareTab host={host} instance={instance} />;
    case 'network':
      return (
        <NetworkTab
          host={host}
          instance={instance}
          publishing={
            <>
              <InstanceNamesCard instance={instance} />
              <InternetAccessSection instance={instance} />
            </>
          }
        />
      );
    case 'firewall':
      return <FirewallTab host={host} instance={instance} />;
    case 'snapshots':
      return <SnapshotsTab host={host} instance={instance} />;
    case 'backups':
      return instance.rehearsal ? <UnprotectedCopyCard /> : <InstanceBackups host={host} instance={instance} />;
    case 'ha':
      return instance.rehearsal ? <UnprotectedCopyCard /> : <HaTab host={host} instance={instance} />;
    case 'tasks':
      return <InstanceHistory host={host} instance={instance} />;
    default:
      return <OverviewTab host={host} instance={instance} simulation={practice && <SimulatedInstanceCard id={instance.id} />} />;
  }
}
