import type { PoolHost } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { formatNameList } from '../../domain/displayNames';
import { findInstance } from '../../domain/pool';
import { groupByVerdict } from '../../domain/recoveryReport';
import { useI18n } from '../../i18n/useI18n';
import { Card, Item, Items } from '../../primitives/Page';
import { useRecoveryReport } from '../../session/useRecoveryReport';
import { useSampledPool } from '../../session/useSampledPool';
import { VERDICT_TONES } from './RecoveryCells';

const ICONS = { down: 'error', manual: 'warning', automatic: 'check' } as const;

/** One host's part of the recovery report, in brief. A single host has nothing to fail over to. */
export function HostFailureCard({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  const pool = useSampledPool();
  const isRelevant = pool.hosts.size > 1 && host.link.state === 'connected' && !host.host?.door;
  const recovery = useRecoveryReport(isRelevant)?.find((candidate) => candidate.host === host.id);
  const groups = recovery ? groupByVerdict(recovery) : [];
  if (groups.length === 0) return null;
  const formatNames = (ids: readonly string[]) =>
    formatNameList(
      ids.flatMap((id) => findInstance(pool, id)?.instance.spec.name ?? []),
      i18n,
    );
  return (
    <Card title={i18n.t('report.this_host')} actions={<Link to={{ page: 'ha' }}>{i18n.t('report.open')}</Link>}>
      <Items>
        {groups.map(({ verdict, instances }) => (
          <Item
            key={verdict}
            icon={ICONS[verdict]}
            tone={VERDICT_TONES[verdict]}
            title={i18n.t(verdict === 'automatic' ? 'report.recovers' : `report.verdict.${verdict}`, { count: instances.length })}
          >
            {formatNames(instances)}
          </Item>
        ))}
      </Items>
    </Card>
  );
}
