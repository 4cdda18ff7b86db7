import type { ReactNode } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { plannedDowntime } from '../../domain/health';
import { Columns } from '../../primitives/Page';
import { ConnectionCard } from './ConnectionCard';
import { HealthCard } from './HealthCard';
import { InstancesCard } from './InstancesCard';
import { ManualFailoverCard } from './ManualFailoverCard';
import { OvercommitCard } from './OvercommitCard';
import { PlannedDowntimeCard } from './PlannedDowntimeCard';
import { ProblemsCard } from './ProblemsCard';
import { ResourceTiles } from './ResourceTiles';

/** The slots take parts that other features own. */
interface HostOverviewProps {
  host: PoolHost;
  /** Cleanup after the host has returned from a failure. */
  failback: ReactNode;
  /** Maintenance mode and the drain. */
  maintenance: ReactNode;
  /** Shown instead of the instances if the host is an ingress gateway. */
  gateway: ReactNode;
  /** What would happen if the host failed now. */
  failureImpact: ReactNode;
}

/** The Overview tab of a host. */
export function HostOverview({ host, failback, maintenance, gateway, failureImpact }: HostOverviewProps) {
  const isGateway = host.host?.door !== undefined;
  return (
    <>
      {/* The cause and harmless remedies come first, then instance recovery. */}
      <IfSupported feature="host_agents">{plannedDowntime(host) ? <PlannedDowntimeCard host={host} /> : <ConnectionCard host={host} />}</IfSupported>
      <ManualFailoverCard host={host} />
      {failback}
      {!isGateway && maintenance}
      {!isGateway && <ResourceTiles host={host} />}
      <Columns
        main={
          <>
            <ProblemsCard host={host} />
            {isGateway ? gateway : <InstancesCard host={host} />}
          </>
        }
        aside={
          <>
            <IfSupported feature="recovery_report">{failureImpact}</IfSupported>
            <IfSupported feature="host_agents">
              <HealthCard host={host} />
              {!isGateway && <OvercommitCard host={host} />}
            </IfSupported>
          </>
        }
      />
    </>
  );
}
