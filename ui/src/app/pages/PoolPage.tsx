import { FIRST_POOL } from '../../domain/pools';
import type { PoolPanel } from '../../domain/route';
import { AttentionCard } from '../../features/attention/AttentionCard';
import { RightSizingCard } from '../../features/capacity/RightSizingCard';
import { MapCard } from '../../features/map/MapCard';
import { WaitingHosts } from '../../features/onboarding/WaitingHosts';
import { PoolActions } from '../../features/overview/PoolActions';
import { PoolSummary } from '../../features/overview/PoolSummary';
import { PoolTiles } from '../../features/overview/PoolTiles';
import { PlacementPanel } from '../../features/placement/PlacementPanel';
import { EmptyPoolCard } from '../../features/pools/EmptyPoolCard';
import { StackPlacementPanel } from '../../features/stacks/StackPlacementPanel';
import { TemplateDock } from '../../features/templates/TemplateDock';
import { FirstRunGuide } from '../../features/welcome/FirstRunGuide';
import { ProtectionChecklist } from '../../features/welcome/ProtectionChecklist';
import { HelpCard } from '../../features/welcome/HelpCard';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Page } from '../../primitives/Page';
import { useSession } from '../../session';
import { isDetailsPanelVisible, toggleMapOnly } from '../../session/layout';
import { onDemand } from '../onDemand';
import { useIsMapOnly } from '../useIsMapOnly';
import styles from './PoolPage.module.css';

const ImportTray = onDemand(async () => (await import('../../features/import/ImportTray')).ImportTray);
const LatestPlanCard = onDemand(async () => (await import('../../features/plans/LatestPlanCard')).LatestPlanCard);
const PlanPanel = onDemand(async () => (await import('../../features/plans/PlanPanel')).PlanPanel);
const SimulationPanel = onDemand(async () => (await import('../../features/plans/SimulationPanel')).SimulationPanel);

/** The home page: the pool's summary, the map with the template dock, and a details panel. */
export function PoolPage({ panel }: { panel: PoolPanel | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const isMapOnly = useIsMapOnly();
  const isDockCollapsed = session.settings.store(({ settings }) => settings.shelf_folded);
  // The first pool always has this computer.
  const isEmpty = session.pool(({ read, pool }) => read && pool.order.length === 0) && (session.platform.pools?.current ?? FIRST_POOL) !== FIRST_POOL;
  if (isEmpty) {
    return (
      <Page title={i18n.t('nav.pool')}>
        <EmptyPoolCard />
      </Page>
    );
  }
  const actions = isMapOnly ? <Button onClick={() => toggleMapOnly(session)}>{i18n.t('layout.map_only.exit')}</Button> : <PoolActions />;
  return (
    <div className={styles.page}>
      <Page fill title={i18n.t('nav.pool')} summary={<PoolSummary />} actions={actions}>
        {/* The list of VMs to import needs the height. */}
        {!isMapOnly && panel !== 'import' && <PoolTiles />}
        <div className={styles.columns}>
          <MapCard waiting={session.supports('host_agents') && <WaitingHosts />} dock={!isDockCollapsed && <TemplateDock />} />
          <DetailsPanel panel={panel} />
        </div>
      </Page>
    </div>
  );
}

/** Shows what needs attention. That gives way to a plan, a simulation or an import, and all of them to the placement of a drag. */
function DetailsPanel({ panel }: { panel: PoolPanel | undefined }) {
  const session = useSession();
  const i18n = useI18n();
  const isCollapsed = session.settings.store(({ settings }) => settings.panel_folded);
  const isVisible = session.view(({ route }) => isDetailsPanelVisible(isCollapsed, route));
  const isDragging = session.drag((state) => state.lifted !== undefined);
  const holdsDraggedItem = session.drag(({ lifted }) => lifted?.kind === 'instance' && lifted.importedVm !== undefined);
  // After `setup`, the checklist is what leads on.
  const isWebConsole = session.platform.account !== undefined;
  if (!isVisible) return null;
  return (
    <aside className={styles.side} aria-label={i18n.t('side.region')}>
      {/* Hidden rather than unmounted, so that the scroll position survives a drag. */}
      <div key={panel} className={panel ? styles.panel : styles.cards} data-covered={isDragging} inert={isDragging && !holdsDraggedItem}>
        {panel === 'plan' && <PlanPanel />}
        {panel === 'simulation' && <SimulationPanel />}
        {panel === 'import' && <ImportTray />}
        {panel === undefined && (
          <>
            {!isWebConsole && <FirstRunGuide />}
            <LatestPlanCard />
            <AttentionCard />
            <ProtectionChecklist />
            {isWebConsole && <FirstRunGuide />}
            <RightSizingCard />
            <HelpCard />
          </>
        )}
      </div>
      {isDragging && (
        <div className={styles.panel}>
          <PlacementPanel />
          <StackPlacementPanel />
        </div>
      )}
    </aside>
  );
}
