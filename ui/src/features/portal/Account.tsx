import type { QuotaUsage, User } from '../../api/generated/contract';
import { formatDateTime, formatMib } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Meter, Tile, Tiles } from '../../primitives/Page';
import styles from './Portal.module.css';

const RESOURCES = ['instances', 'vcpus', 'memory_mib', 'disk_mib', 'snapshots'] as const;

/** The user's name, role, end date and the use of each limited resource. */
export function Account({ user: { spec }, usage }: { user: User; usage: QuotaUsage }) {
  const i18n = useI18n();
  const tiles = RESOURCES.flatMap((resource) => {
    const limit = spec.quota[resource];
    if (limit === undefined) return [];
    const label = i18n.t(`portal.quota.${resource}`);
    const format = (amount: number) => (resource.endsWith('_mib') ? formatMib(amount, i18n.locale) : amount.toLocaleString(i18n.locale));
    // A student's quota usually fits their one instance exactly, which is no cause for a warning.
    const meter = <Meter label={label} fraction={usage[resource] / limit} warnsWhenFull={false} />;
    return (
      <Tile key={resource} label={label} detail={meter}>
        {format(usage[resource])} <small>{i18n.t('capacity.of', { whole: format(limit) })}</small>
      </Tile>
    );
  });
  return (
    <section className={styles.account} aria-label={i18n.t('portal.account')}>
      <div>
        <div className={styles.heading}>
          <h1 dir="auto">{spec.display_name || spec.name}</h1>
          <Badge>{i18n.t(`portal.role.${spec.role}`)}</Badge>
        </div>
        <p>{i18n.t(`portal.role.${spec.role}.hint`)}</p>
        {spec.ends_at !== undefined && <p>{i18n.t('portal.ends', { at: formatDateTime(new Date(spec.ends_at), i18n.locale) })}</p>}
      </div>
      {tiles.length > 0 && <Tiles>{tiles}</Tiles>}
    </section>
  );
}
