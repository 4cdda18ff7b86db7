import { useState } from 'react';

import { IfSupported } from '../../components/IfSupported';
import { hostStateOf } from '../../domain/hostState';
import { HostsTable } from '../../features/hosts/HostsTable';
import { UnlistedHostsCard } from '../../features/hosts/UnlistedHostsCard';
import { PoolPowerCard } from '../../features/power/PoolPowerCard';
import { RollingUpdateCard } from '../../features/updates/RollingUpdateCard';
import { UpdateHostsButton } from '../../features/updates/UpdateHostsButton';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { FilterField } from '../../primitives/Filters';
import { Card, Page, Toolbar } from '../../primitives/Page';
import { useSession } from '../../session';
import { useRestrictions } from '../../session/usePractice';
import { useSampledPool } from '../../session/useSampledPool';

export function HostsPage() {
  const session = useSession();
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const pool = useSampledPool();
  const [query, setQuery] = useState('');
  const states = [...pool.hosts.values()].map(hostStateOf);
  const online = states.filter((state) => state === 'online' || state === 'gateway' || state === 'witness').length;
  const maintenance = states.filter((state) => state === 'maintenance').length;
  const counts = [
    ['online', online],
    ['maintenance', maintenance],
    ['offline', states.length - online - maintenance],
  ] as const;
  const summary = counts.flatMap(([group, number]) => (number > 0 ? [i18n.t(`hosts.summary.${group}`, { number })] : [])).join(' · ');
  const actions = (
    <>
      <IfSupported feature="host_agents">
        <UpdateHostsButton />
      </IfSupported>
      <Button icon="plus" disabledReason={restrictionOn('add_host')} onClick={() => session.view.getState().openDialog({ kind: 'add_host' })}>
        {i18n.t('add_host.title')}
      </Button>
    </>
  );
  return (
    <Page title={i18n.t('nav.hosts')} summary={summary} actions={actions}>
      <RollingUpdateCard />
      <IfSupported feature="host_agents">
        <UnlistedHostsCard pool={pool} />
      </IfSupported>
      <Toolbar>
        <FilterField label={i18n.t('hosts.filter')} value={query} onChange={setQuery} />
      </Toolbar>
      <Card>
        <HostsTable pool={pool} query={query} />
      </Card>
      <IfSupported feature="host_agents">{pool.hosts.size > 1 && <PoolPowerCard pool={pool} />}</IfSupported>
    </Page>
  );
}
