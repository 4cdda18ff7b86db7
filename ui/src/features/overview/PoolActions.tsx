import { useShallow } from 'zustand/react/shallow';

import { ImportVmsButton } from '../../components/ImportVmsButton';
import { createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton, type MenuAction } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import { useRestrictions } from '../../session/usePractice';

/** In a larger pool, a failure is simulated from the host's page or the command palette. */
const MAX_HOSTS_IN_MENU = 8;

/** The action bar of the Pool page. A single host has nothing to simulate or rebalance. */
export function PoolActions() {
  const session = useSession();
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const { openDialog } = session.view.getState();
  const hostIds = session.pool(({ pool }) => pool.order);
  const menuHostNames = session.pool(
    useShallow(({ pool }) => (pool.hosts.size > MAX_HOSTS_IN_MENU ? [] : [...pool.hosts.values()].map(createHostNamer(i18n).within))),
  );
  const simulations: MenuAction[] = [
    { label: i18n.t('overview.simulate.migrations'), run: () => session.simulation.setEnabled(true) },
    { label: i18n.t('plan.what_if.ask'), run: () => openDialog({ kind: 'what_if' }) },
    ...menuHostNames.map((host, index) => ({
      label: i18n.t('palette.failure', { host }),
      separated: index === 0,
      run: () => void session.plans.generate({ ask: 'failure', machine: hostIds[index] ?? '' }),
    })),
  ];
  const rebalancing: MenuAction[] = [
    { label: i18n.t('plan.balance.ask'), run: () => void session.plans.generate({ ask: 'balance' }) },
    { label: i18n.t('plan.consolidate.ask'), run: () => void session.plans.generate({ ask: 'consolidate' }) },
    { label: i18n.t('plan.automation.open'), separated: true, run: () => openDialog({ kind: 'automation' }) },
  ];
  return (
    <>
      {hostIds.length > 1 && <MenuButton label={i18n.t('overview.simulate')} icon="shield" actions={simulations} />}
      {hostIds.length > 1 && <MenuButton label={i18n.t('overview.rebalance')} icon="migrate" actions={rebalancing} />}
      {session.supports('host_agents') && (
        <Button icon="check" onClick={() => openDialog({ kind: 'self_test' })}>
          {i18n.t('self_test.open')}
        </Button>
      )}
      <ImportVmsButton />
      <Button
        icon="plus"
        title={session.supports('host_agents') ? i18n.t('map.add.line') : undefined}
        disabledReason={restrictionOn('add_host')}
        onClick={() => openDialog({ kind: 'add_host' })}
      >
        {i18n.t('map.add')}
      </Button>
    </>
  );
}
