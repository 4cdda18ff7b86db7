import { ClusterNetworkCard } from '../../features/cluster-network/ClusterNetworkCard';
import { GroupRulesCard } from '../../features/firewall/GroupRulesCard';
import { GatewaysCard } from '../../features/ingress/GatewayCards';
import { NamesCard } from '../../features/names/NamesCard';
import { ExposuresCard } from '../../features/network/ExposuresCard';
import { LanNetworksCard } from '../../features/network/LanNetworksCard';
import { FirewallGroupsCard, NetworksCard } from '../../features/network/MembershipCards';
import { NetworkTiles } from '../../features/network/NetworkTiles';
import { VirtualIpCard } from '../../features/virtual-ip/VirtualIpCard';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Columns, Page } from '../../primitives/Page';
import { useSession } from '../../session';
import { useSampledPool } from '../../session/useSampledPool';

export function NetworkPage() {
  const session = useSession();
  const i18n = useI18n();
  const pool = useSampledPool();
  const addButton = (
    <Button
      icon="plus"
      disabledReason={pool.places.size === 0 ? i18n.t('network.no_instance') : undefined}
      onClick={() => session.view.getState().openDialog({ kind: 'port_forward' })}
    >
      {i18n.t('port_forward.add.submit')}
    </Button>
  );
  return (
    <Page title={i18n.t('nav.network')} actions={addButton}>
      <NetworkTiles pool={pool} />
      <ExposuresCard />
      <NamesCard />
      <Columns
        equal
        main={
          <>
            <ClusterNetworkCard pool={pool} />
            <LanNetworksCard pool={pool} />
            <NetworksCard pool={pool} />
          </>
        }
        aside={
          <>
            <VirtualIpCard pool={pool} />
            <GatewaysCard pool={pool} />
            <FirewallGroupsCard pool={pool} />
          </>
        }
      />
      <GroupRulesCard pool={pool} />
    </Page>
  );
}
