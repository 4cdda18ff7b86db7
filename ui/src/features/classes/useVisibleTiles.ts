import { useEffect, useRef, useState, type RefObject } from 'react';

/** A tile that is only scrolled past should not connect. */
const SETTLE_MS = 250;

/**
 * Tracks which of `ids` are on screen. Each is the `data-tile` attribute of an element inside the returned container.
 * A hidden window has no visible tiles.
 */
export function useVisibleTiles(ids: readonly string[]): readonly [RefObject<HTMLUListElement | null>, ReadonlySet<string>] {
  const container = useRef<HTMLUListElement>(null);
  const [visible, setVisible] = useState<ReadonlySet<string>>(new Set());
  const idsKey = ids.join();
  useEffect(() => {
    const intersecting = new Set<string>();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const publish = () => {
      clearTimeout(timer);
      timer = setTimeout(() => setVisible(new Set(document.hidden ? [] : intersecting)), SETTLE_MS);
    };
    const observer = new IntersectionObserver((entries) => {
      for (const { target, isIntersecting } of entries) intersecting[isIntersecting ? 'add' : 'delete'](target.getAttribute('data-tile') ?? '');
      publish();
    });
    for (const tile of container.current?.querySelectorAll('[data-tile]') ?? []) observer.observe(tile);
    document.addEventListener('visibilitychange', publish);
    return () => {
      observer.disconnect();
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', publish);
    };
  }, [idsKey]);
  return [container, visible];
}
