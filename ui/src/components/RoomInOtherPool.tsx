import type { InstanceRequest } from '../api/generated/contract';
import { findPoolWithRoom, poolName } from '../domain/pools';
import { useI18n } from '../i18n/useI18n';
import { Button } from '../primitives/Button';
import { Notice } from '../primitives/Panel';
import { useSession } from '../session';
import { useQuery } from '../session/useQuery';

/** For an instance that fits nowhere in this pool: names another pool that has room, and leads there. */
export function RoomInOtherPool({ request }: { request: InstanceRequest }) {
  const { pools } = useSession();
  const i18n = useI18n();
  const hasOthers = pools.store((state) => state.pools.length > 1);
  const { data } = useQuery('pools_place', hasOthers ? { request, is_move: false } : undefined);
  const found = findPoolWithRoom(data ?? []);
  if (!found) return null;
  const values = { pool: poolName(found, i18n) };
  return (
    <Notice tone="warn">
      {i18n.t('pools.room', values)}{' '}
      <Button small onClick={() => pools.createIn(found.pool, request)}>
        {i18n.t('pools.room.go', values)}
      </Button>
    </Notice>
  );
}
