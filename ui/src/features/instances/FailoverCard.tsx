import { endpointsOnHost } from '../../domain/endpoints';
import { formatAge, formatList } from '../../domain/format';
import { describeLostWrites } from '../../domain/replicas';
import { useI18n } from '../../i18n/useI18n';
import { Card } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import type { InstanceProps } from './useInstance';
import { useMigrationActions } from './useMigrationActions';

/** Explains that the instance failed over to this host and which writes were lost. */
export function FailoverCard({ host, instance }: InstanceProps) {
  const i18n = useI18n();
  const now = new Date(useNow(10_000));
  const { nameOf } = useMigrationActions({ host, instance });
  const { recovered: failover } = instance;
  const addresses = useSession().pool(({ pool }) => (failover ? formatList(endpointsOnHost(pool, instance, host, i18n), i18n.locale) : ''));
  if (!failover || failover.is_reset) return null;
  const age = (time: string) => formatAge(new Date(time), now, i18n.locale);
  return (
    <Card title={i18n.t('protection.last_failover')} padded>
      <p>
        {i18n.t(failover.has_storage_failed ? 'ha.recovered.storage' : 'ha.recovered', {
          age: age(failover.at),
          copied: age(failover.copied_at),
          host: nameOf(failover.from),
        })}
      </p>
      {failover.lost_s !== undefined && <p>{describeLostWrites(failover.lost_s, i18n)}</p>}
      {addresses !== '' && <p>{i18n.t('ha.recovered.reached', { addresses })}</p>}
    </Card>
  );
}
