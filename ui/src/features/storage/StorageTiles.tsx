import { CapacityTile } from '../../components/CapacityTile';
import { formatPercent } from '../../domain/format';
import { mostUrgentLocation, sumStorageSpace, usedFraction, type StorageLocation } from '../../domain/storageUsage';
import { useI18n } from '../../i18n/useI18n';
import { Status, Tile, Tiles } from '../../primitives/Page';
import { locationTitle, STATUS_TONES } from './labels';

/** The space used in the whole pool, and the location to watch. */
export function StorageTiles({ locations }: { locations: readonly StorageLocation[] }) {
  const i18n = useI18n();
  const urgent = mostUrgentLocation(locations);
  const isHealthy = urgent?.status === 'online' || urgent?.status === 'unknown';
  // Without a measured disk, there is nothing to summarize.
  if (!urgent || (isHealthy && !sumStorageSpace(locations))) return null;
  const shared = locations.filter(({ kind }) => kind === 'shared');
  const local = locations.filter(({ kind }) => kind !== 'shared');
  const spaceTile = (label: string, subset: readonly StorageLocation[]) => {
    const space = sumStorageSpace(subset);
    return (
      space && (
        <CapacityTile label={label} partMib={space.usedMib} totalMib={space.totalMib} note={i18n.t('storage.free', { size: space.totalMib - space.usedMib })} />
      )
    );
  };
  return (
    <Tiles>
      {spaceTile(i18n.t('storage.used'), locations)}
      {shared.length > 0 && spaceTile(i18n.t('storage.tile.local'), local)}
      {spaceTile(i18n.t('storage.kind.shared'), shared)}
      <Tile label={i18n.t(isHealthy ? 'storage.tile.fullest' : 'problem.title')} detail={locationTitle(urgent, i18n)}>
        {isHealthy && urgent.space ? (
          formatPercent(usedFraction(urgent.space), i18n.locale)
        ) : (
          <Status tone={STATUS_TONES[urgent.status]}>{i18n.t(`storage.status.${urgent.status}`)}</Status>
        )}
      </Tile>
    </Tiles>
  );
}
