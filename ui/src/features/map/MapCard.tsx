import type { ReactNode } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { Button, IconButton } from '../../primitives/Button';
import { Card } from '../../primitives/Page';
import { Switch } from '../../primitives/Switch';
import { useSession } from '../../session';
import { isDetailsPanelVisible, setDetailsPanelCollapsed } from '../../session/layout';
import { PoolMap } from './PoolMap';
import styles from './PoolMap.module.css';
import { SimulationToolbar } from './SimulationToolbar';
import { usePreviewedPlan } from './usePlannedChanges';

/** The map with its controls, and below it the PCs that wait to join and `dock`. */
export function MapCard({ waiting, dock }: { waiting: ReactNode; dock: ReactNode }) {
  const session = useSession();
  const i18n = useI18n();
  const hasMultipleHosts = session.pool(({ pool }) => pool.order.length > 1);
  const isSimulating = session.simulation.store((state) => state.on);
  const isPreviewingPlan = usePreviewedPlan() !== undefined;
  const controls = (
    <>
      {/* In the practice pool, “Simulation: off” would suggest that the hosts are real. The Simulate menu remains. */}
      {hasMultipleHosts && !isPreviewingPlan && (isSimulating || !session.platform.practice) && <SimulationSwitch />}
      <LayoutToggles />
    </>
  );
  return (
    <Card fill title={i18n.t('map.title')} hint={hasMultipleHosts ? i18n.t('map.hint') : undefined} actions={controls}>
      {isPreviewingPlan && (
        <div className={styles.banner}>
          <strong role="status">{i18n.t('map.planned')}</strong>
          <Button small icon="close" onClick={() => session.view.getState().navigate({ page: 'pool' })}>
            {i18n.t('map.planned.end')}
          </Button>
        </div>
      )}
      {isSimulating && <SimulationToolbar />}
      <PoolMap />
      {/* Nothing can be started from a simulation or a preview, which need the space. */}
      {!isSimulating && !isPreviewingPlan && waiting}
      {!isSimulating && !isPreviewingPlan && dock}
    </Card>
  );
}

/** Toggles simulation mode, in which dragging an instance only simulates its migration. */
function SimulationSwitch() {
  const session = useSession();
  const i18n = useI18n();
  const isSimulating = session.simulation.store((state) => state.on);
  // While simulation is off, show how many simulated migrations remain so that the user does not forget them.
  const pendingCount = session.simulation.store((state) => (state.on ? 0 : state.moves.length));
  return (
    <Switch
      label={pendingCount === 0 ? i18n.t('simulation.title') : i18n.t('simulation.migrations', { count: pendingCount })}
      checked={isSimulating}
      title={i18n.t('simulation.switch')}
      onChange={session.simulation.setEnabled}
    />
  );
}

/** Buttons that show or hide the template dock and the details panel. */
function LayoutToggles() {
  const session = useSession();
  const i18n = useI18n();
  const { shelf_folded: isDockCollapsed, panel_folded: isPanelCollapsed } = session.settings.store((state) => state.settings);
  const isPanelVisible = session.view(({ route }) => isDetailsPanelVisible(isPanelCollapsed, route));
  return (
    <div className={styles.toggles}>
      <IconButton
        icon="bottom"
        label={i18n.t(isDockCollapsed ? 'layout.templates.show' : 'layout.templates.hide')}
        onClick={() => session.layout.setCollapsed({ shelf_folded: !isDockCollapsed })}
      />
      <IconButton
        icon="right"
        label={i18n.t(isPanelVisible ? 'layout.panel.hide' : 'layout.panel.show')}
        onClick={() => setDetailsPanelCollapsed(session, isPanelVisible)}
      />
    </div>
  );
}
