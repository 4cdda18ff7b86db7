import { useDeferredValue, useEffect, useMemo, useRef, type CSSProperties } from 'react';

import { MAX_CENTRED_HOSTS, chooseMapScale, estimateHostsInView, type MapScale } from '../../domain/mapLayout';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';
import { handleMapKeyDown, ensureTabStop } from './focus';
import styles from './PoolMap.module.css';
import { WaveBackground } from './WaveBackground';
import { useDropTargetTracking } from './useDropTargetTracking';
import { useMapSize } from './useMapSize';
import { HostTank } from './HostTank';

/**
 * Map view of the pool: one tank per host on a common baseline. The space around the tanks is the drop target for
 * automatic placement.
 */
export function PoolMap() {
  const session = useSession();
  const i18n = useI18n();
  const mapRef = useRef<HTMLElement>(null);
  const hostIds = session.pool((state) => state.pool.order);
  const isLoaded = session.pool((state) => state.read);
  const maxAllocatableMib = session.pool((state) => {
    let max = 0;
    for (const { host } of state.pool.hosts.values()) max = Math.max(max, host?.memory_offered_mib ?? 0);
    return max;
  });
  const mapSize = useMapSize(mapRef);
  const scale = useMemo(() => chooseMapScale(hostIds.length, mapSize), [hostIds.length, mapSize]);
  useDropTargetTracking(mapRef);

  useEffect(() => {
    if (mapRef.current) ensureTabStop(mapRef.current);
  }, [hostIds]);

  // Automatic placement may choose a host that is scrolled out of view.
  const landingHostId = session.drag((state) => state.landings.at(-1)?.host);
  useEffect(() => {
    if (landingHostId) mapRef.current?.querySelector(`[data-machine-id="${CSS.escape(landingHostId)}"]`)?.scrollIntoView({ block: 'nearest' });
  }, [landingHostId]);

  // The hosts that are scrolled out of view follow after the first paint, so that a large pool opens quickly.
  const isFirstPaint = useDeferredValue(false, true);
  const renderedCount = isFirstPaint ? estimateHostsInView(scale, mapSize) : hostIds.length;
  const tanks = useMemo(
    () => hostIds.slice(0, renderedCount).map((id) => <HostTank key={id} id={id} scale={scale} maxAllocatableMib={maxAllocatableMib} />),
    [hostIds, renderedCount, scale, maxAllocatableMib],
  );

  return (
    <section
      ref={mapRef}
      className={styles.map}
      data-pool-map
      data-scale={scale.name}
      data-few={hostIds.length <= MAX_CENTRED_HOSTS}
      aria-label={i18n.t('map.region')}
      style={sizeVariables(scale)}
    >
      <WaveBackground />
      <AutoPlacementHint />
      <div className={styles.content}>
        <p className="visually-hidden" id="map-help">
          {i18n.t('map.help')}
        </p>
        {isLoaded && hostIds.length === 0 && <EmptyPool />}
        {/* The list is a single tab stop; the arrow keys navigate within it. */}
        {/* oxlint-disable-next-line jsx-a11y/no-noninteractive-element-interactions */}
        <ul className={styles.row} aria-label={i18n.t('map.title')} aria-describedby="map-help" onKeyDown={handleMapKeyDown}>
          {tanks}
        </ul>
      </div>
    </section>
  );
}

function sizeVariables(scale: MapScale): CSSProperties {
  return { '--tank-width': `${scale.tankWidth}px`, '--gap': `${scale.gap}px` } as CSSProperties;
}

function EmptyPool() {
  const i18n = useI18n();
  return (
    <div className={styles.empty}>
      <h2>{i18n.t('map.empty.title')}</h2>
      <p>{i18n.t('map.empty.line')}</p>
    </div>
  );
}

/** Distance from the map's top edge, in CSS pixels, at which the dragged card starts to cover the hint. */
const HINT_CLEARANCE_PX = 120;

/**
 * Hint shown during a drag: dropping outside every host uses automatic placement. It sits at the top of the map,
 * clear of the captions, and jumps to the bottom when the card comes near.
 */
function AutoPlacementHint() {
  const session = useSession();
  const i18n = useI18n();
  // Automatic placement does not apply to an existing instance, which stays on its host.
  const isVisible = session.drag(({ lifted, preview, survey }) => lifted !== undefined && !lifted.source && (preview ?? survey)?.best !== undefined);
  const isStack = session.drag((state) => state.lifted?.kind === 'stack');
  const isTargeted = session.drag((state) => state.target.kind === 'water');
  const hasNoValidHost = session.drag((state) => (state.preview ?? state.survey)?.best === null);
  const hintRef = useRef<HTMLParagraphElement>(null);
  useEffect(() => {
    if (!isVisible) return;
    const top = hintRef.current?.closest('section')?.getBoundingClientRect().top ?? 0;
    return session.pointer.subscribe((_x, y) => {
      const isAtBottom = String(y - top < HINT_CLEARANCE_PX);
      // Write the attribute only when it changes, so that most pointer events cause no DOM update.
      if (hintRef.current && hintRef.current.dataset['low'] !== isAtBottom) hintRef.current.dataset['low'] = isAtBottom;
    });
  }, [isVisible, session.pointer]);
  if (!isVisible) return null;
  return (
    <div className={styles.open}>
      <p ref={hintRef} data-targeted={isTargeted} data-none={hasNoValidHost}>
        {i18n.t(hasNoValidHost ? 'map.auto_place.none' : isStack ? 'stacks.auto_place' : 'map.auto_place')}
      </p>
    </div>
  );
}
