import type { PoolChange, ProtectionLoss } from '../api/generated/contract';
import { chooseInformedHost, describeLoss } from '../domain/protection';
import { useI18n } from '../i18n/useI18n';
import { Notice } from '../primitives/Panel';
import { useSession } from '../session';
import { useQuery } from '../session/useQuery';

/** Names what a change takes from each instance. Renders nothing if it takes nothing. */
export function ProtectionLosses({ losses }: { losses: readonly ProtectionLoss[] }) {
  const i18n = useI18n();
  if (losses.length === 0) return null;

  return (
    <Notice tone="warn">
      <b>{i18n.t('protection.losses')}</b>
      {losses.map((loss) => (
        <p key={`${loss.id} ${loss.safeguard}`}>{describeLoss(loss, i18n)}</p>
      ))}
    </Notice>
  );
}

/** Asks the pool what a change would take from its instances. */
export function ProtectionPreview({ change }: { change: PoolChange }) {
  const session = useSession();
  const i18n = useI18n();
  const host = session.pool((state) => chooseInformedHost(state.pool)?.id);
  const query = host !== undefined && session.supports('backups') ? { host, request: change } : undefined;
  const { data, error } = useQuery('preview_protection', query);

  if (data) return <ProtectionLosses losses={data.losses} />;
  return query ? <p>{i18n.t(error ? 'protection.unchecked' : 'protection.checking')}</p> : null;
}
