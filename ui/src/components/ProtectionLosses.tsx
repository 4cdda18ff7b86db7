import type { ProtectionLoss } from '../api/generated/contract';
import { formatNameList } from '../domain/displayNames';
import { describeLoss, leavesNoBackup } from '../domain/protection';
import { groupBySafeguard } from '../domain/recoveryReport';
import { useI18n } from '../i18n/useI18n';
import { Notice } from '../primitives/Panel';
import type { ProtectionPreview } from '../session/useProtectionPreview';
import { useSampledPool } from '../session/useSampledPool';
import styles from './ProtectionLosses.module.css';

/** Names what a change takes from each instance. Renders nothing if it takes nothing. */
export function ProtectionLosses({ losses }: { losses: readonly ProtectionLoss[] }) {
  const i18n = useI18n();

  // What cannot be undone must not drown among the losses that can.
  return (
    <>
      <LossList tone="no" title={i18n.t('protection.losses.total')} losses={losses.filter(leavesNoBackup)} />
      <LossList tone="warn" title={i18n.t('protection.losses')} losses={losses.filter((loss) => !leavesNoBackup(loss))} />
    </>
  );
}

function LossList({ tone, title, losses }: { tone: 'no' | 'warn'; title: string; losses: readonly ProtectionLoss[] }) {
  const i18n = useI18n();
  const pool = useSampledPool();
  if (losses.length === 0) return null;

  return (
    <Notice tone={tone}>
      <b>{title}</b>
      <ul className={styles.losses}>
        {losses.map((loss) => (
          <li key={`${loss.id} ${loss.safeguard}`}>{describeLoss(pool, loss, i18n)}</li>
        ))}
      </ul>
    </Notice>
  );
}

/** Names what the instances lack while a host is off. Renders nothing if they lack nothing. */
export function OutageLosses({ losses }: { losses: readonly ProtectionLoss[] }) {
  const i18n = useI18n();
  if (losses.length === 0) return null;

  return (
    <Notice tone="warn">
      <b>{i18n.t('protection.outage')}</b>
      <ul className={styles.losses}>
        {groupBySafeguard(losses).map(({ safeguard, names }) => (
          <li key={safeguard}>{i18n.t(`protection.outage.${safeguard}`, { names: formatNameList(names, i18n) })}</li>
        ))}
      </ul>
    </Notice>
  );
}

/** Shows a preview's losses, or why they are not known. */
export function ProtectionNotice({ preview: { state, losses, duringOutage } }: { preview: ProtectionPreview }) {
  const i18n = useI18n();
  return (
    <>
      <ProtectionLosses losses={losses} />
      <OutageLosses losses={duringOutage} />
      {state === 'checking' && losses.length === 0 && <p>{i18n.t('protection.checking')}</p>}
      {state === 'failed' && <Notice tone="warn">{i18n.t('protection.preview.failed')}</Notice>}
    </>
  );
}
