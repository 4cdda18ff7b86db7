import { formatList } from '../../domain/format';
import { chooseInformedHost } from '../../domain/protection';
import { listUnseenInstances } from '../../domain/unreachableInstances';
import { useI18n } from '../../i18n/useI18n';
import { Notice } from '../../primitives/Panel';
import { useQuery } from '../../session/useQuery';
import { useSampledPool } from '../../session/useSampledPool';

const POLL_INTERVAL_MS = 10_000;

/** Names the instances of unreachable hosts of which the app knows too little for a row in the table. */
export function UnreachableInstances() {
  const i18n = useI18n();
  const pool = useSampledPool();
  const hasHostDown = [...pool.hosts.values()].some(({ link }) => link.state === 'unreachable' || link.state === 'refused');
  const readerId = hasHostDown ? chooseInformedHost(pool)?.id : undefined;
  const { data: register = [] } = useQuery('list_registered_instances', readerId === undefined ? undefined : { host: readerId }, POLL_INTERVAL_MS);

  const names = listUnseenInstances(pool, register).map(({ name }) => name);
  if (names.length === 0) return null;

  return <Notice tone="warn">{i18n.t('instance.unseen', { names: formatList(names.sort(), i18n.locale) })}</Notice>;
}
