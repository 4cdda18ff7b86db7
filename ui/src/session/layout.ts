import type { Settings } from '../api/generated/contract';
import { poolPanelOf, type Route } from '../domain/route';
import type { Platform } from '../platform';
import type { SettingsController } from './settings';
import type { ViewStore } from './view';

/** Controls the Pool page's panels and the zoom level, and stores both in the settings. */
export interface LayoutController {
  readonly setCollapsed: (change: Partial<Pick<Settings, 'shelf_folded' | 'panel_folded'>>) => void;
  /** Zooms in or out by one step, or resets the zoom. */
  readonly zoom: (direction: 'larger' | 'smaller' | 'usual') => void;
}

/** The same steps as in web browsers. */
const ZOOM_PERCENTAGES = [67, 80, 90, 100, 110, 125, 150, 175, 200, 250, 300] as const;
const DEFAULT_ZOOM_PERCENT = 100;

/** Creates the layout controller and restores the saved zoom level. */
export function createLayoutController({ zoom }: Pick<Platform, 'zoom'>, settings: SettingsController): LayoutController {
  const zoomPercent = () => settings.store.getState().settings.zoom_percent ?? DEFAULT_ZOOM_PERCENT;
  // If saving fails, the change still applies until the app is closed.
  const updateSettings = (change: Partial<Settings>) => void settings.update(change).catch(() => undefined);
  if (zoomPercent() !== DEFAULT_ZOOM_PERCENT) zoom?.(zoomPercent() / 100);
  return {
    setCollapsed: updateSettings,
    zoom: (direction) => {
      const current = zoomPercent();
      const next = {
        larger: ZOOM_PERCENTAGES.find((step) => step > current),
        smaller: ZOOM_PERCENTAGES.findLast((step) => step < current),
        usual: DEFAULT_ZOOM_PERCENT,
      }[direction];
      if (next === undefined || next === current) return;
      zoom?.(next / 100);
      updateSettings({ zoom_percent: next === DEFAULT_ZOOM_PERCENT ? null : next });
    },
  };
}

/** Whether the details panel is visible. Even when collapsed, it appears for a plan, a simulation or an import. */
export function isDetailsPanelVisible(collapsed: boolean, route: Route): boolean {
  return !collapsed || poolPanelOf(route) !== undefined;
}

interface Dependencies {
  readonly layout: LayoutController;
  readonly settings: SettingsController;
  readonly view: ViewStore;
}

/** Expands or collapses the details panel. Collapsing also closes a plan. */
export function setDetailsPanelCollapsed({ layout, view }: Dependencies, collapsed: boolean): void {
  layout.setCollapsed({ panel_folded: collapsed });
  if (collapsed) view.getState().navigate({ page: 'pool' });
}

/** Whether the window shows only the map, as for a projector: no sidebar, summary, template dock or details panel. */
export function isMapOnly({ shelf_folded, panel_folded }: Settings, route: Route): boolean {
  return shelf_folded && panel_folded && route.page === 'pool';
}

/** Enters map-only view from any page, or exits it. */
export function toggleMapOnly({ layout, settings, view }: Dependencies): void {
  const shouldEnter = !isMapOnly(settings.store.getState().settings, view.getState().route);
  layout.setCollapsed({ shelf_folded: shouldEnter, panel_folded: shouldEnter });
  if (shouldEnter) view.getState().navigate({ page: 'pool' });
}

export const ATTENTION_CARD_ID = 'needs-attention';

/** Brings "Needs attention" into view. */
export function showAlerts({ settings, layout, view }: Dependencies): void {
  if (settings.store.getState().settings.panel_folded) layout.setCollapsed({ panel_folded: false });
  view.getState().navigate({ page: 'pool' });
  // On a phone, the card is below the map.
  requestAnimationFrame(() => document.getElementById(ATTENTION_CARD_ID)?.scrollIntoView({ block: 'nearest' }));
}
