import { useLayoutEffect } from 'react';

import { useSession } from '../../session';

/** Folds the Pool page's details panel while `isWanted`, to leave its room to the map. The user can still unfold it. */
export function useFoldedDetails(isWanted: boolean): void {
  const { layout, settings } = useSession();
  useLayoutEffect(() => {
    if (!isWanted || settings.store.getState().settings.panel_folded) return;
    const unfold = () => layout.setCollapsed({ panel_folded: false });
    layout.setCollapsed({ panel_folded: true });
    // The setting is stored, and would otherwise outlast the lesson.
    window.addEventListener('pagehide', unfold);
    return () => {
      window.removeEventListener('pagehide', unfold);
      unfold();
    };
  }, [isWanted, layout, settings]);
}
