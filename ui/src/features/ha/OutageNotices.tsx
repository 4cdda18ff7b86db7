import { Link } from '../../components/Link';
import { createHostNamer } from '../../domain/displayNames';
import { formatAge } from '../../domain/format';
import { findOutages } from '../../domain/outages';
import type { Pool } from '../../domain/pool';
import { useI18n } from '../../i18n/useI18n';
import { Notice } from '../../primitives/Panel';
import { useNow } from '../../primitives/useNow';

/** Names each host that is down, and the instances that have failed over from it. */
export function OutageNotices({ pool }: { pool: Pool }) {
  const i18n = useI18n();
  const now = new Date(useNow(10_000));
  const namer = createHostNamer(i18n);

  return findOutages(pool).map(({ host, isVoter, failovers }) => (
    <Notice key={host.id} tone="warn">
      <b>{i18n.t(isVoter ? 'ha.outage.voter' : 'ha.outage.host', { host: namer.within(host) })}</b>
      {failovers.map(({ id, name, host: newHost, at }) => (
        <div key={id}>
          <Link to={{ page: 'instance', id }}>
            {i18n.t('ha.outage.failed_over', { name, host: namer.within(newHost), age: formatAge(new Date(at), now, i18n.locale) })}
          </Link>
        </div>
      ))}
    </Notice>
  ));
}
