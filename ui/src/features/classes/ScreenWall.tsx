import type { ReactNode } from 'react';

import { Link } from '../../components/Link';
import { consoleDisabledReason } from '../../domain/actions';
import { phaseOf } from '../../domain/lifecycle';
import { userLabel, type Account, type OwnedInstance } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import styles from './ScreenWall.module.css';
import { useVisibleTiles } from './useVisibleTiles';

/** Limit on open streams. A display costs its host and this window a frame buffer each. */
const LIVE_TILES_MAX = 36;

interface ScreenWallProps {
  members: readonly Account[];
  /** Renders a view-only picture of an instance, which stays connected while it is mounted. */
  renderThumbnail: (owned: OwnedInstance) => ReactNode;
}

/** A tile for each instance of a class. Only tiles on screen are connected, and each opens its console. */
export function ScreenWall({ members, renderThumbnail }: ScreenWallProps) {
  const i18n = useI18n();
  const tiles = members.flatMap(({ user, owned }) =>
    owned.map((one) => ({ ...one, name: userLabel(user), isRunning: !consoleDisabledReason(one.instance, one.host.link) })),
  );
  const [container, visible] = useVisibleTiles(tiles.map(({ instance }) => instance.id));
  const wanted = tiles.filter(({ instance, isRunning }) => isRunning && visible.has(instance.id));
  const live = new Set(wanted.slice(0, LIVE_TILES_MAX));
  const placeholderOf = (tile: (typeof tiles)[number]) => {
    if (tile.host.link.state !== 'connected') return i18n.t('classes.unreachable');
    if (!tile.isRunning) return i18n.t(`phase.${phaseOf(tile.instance)}`);
    return wanted.includes(tile) ? i18n.t('classes.screens.limit', { max: LIVE_TILES_MAX }) : '';
  };
  return (
    <>
      <p className={styles.hint}>{i18n.t(tiles.length > 0 ? 'classes.screens.hint' : 'classes.screens.none')}</p>
      <ul ref={container} className={styles.wall} aria-label={i18n.t('classes.screens')}>
        {tiles.map((tile) => {
          const { instance, name } = tile;
          return (
            <li key={instance.id} data-tile={instance.id}>
              <div className={styles.picture}>{live.has(tile) ? renderThumbnail(tile) : <span>{placeholderOf(tile)}</span>}</div>
              <Link
                className={styles.caption}
                to={{ page: 'instance', id: instance.id, tab: instance.has_screen ? 'display' : 'console' }}
                aria-label={i18n.t('classes.screens.tile', { name, instance: instance.spec.name })}
              >
                <bdi>{name}</bdi>
              </Link>
            </li>
          );
        })}
      </ul>
    </>
  );
}
