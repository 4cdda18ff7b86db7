import type { PlacementPreview } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { describeRefusal } from '../../domain/placement';
import { useI18n } from '../../i18n/useI18n';
import { Status } from '../../primitives/Page';
import { useSession } from '../../session';
import styles from './Import.module.css';

const REFUSALS_MAX = 3;

/** Returns the host that a VM would be imported onto: `chosen` if it fits there, or without a choice the best one. */
export function fittingHost(preview: PlacementPreview | undefined, chosen: string | null): string | undefined {
  const host = chosen ?? preview?.best;
  return preview?.verdicts.find(({ machine, refusals }) => machine === host && refusals.length === 0)?.machine;
}

/** Says where a VM fits, or why it does not. With `chosen`, only that host counts. `isDecided` names only the host that gets it. */
export function Fit({ preview, chosen = null, isDecided = false }: { preview: PlacementPreview | undefined; chosen?: string | null; isDecided?: boolean }) {
  const { hosts } = useSession().pool.getState().pool;
  const i18n = useI18n();
  if (!preview) return <Status tone="plain">{i18n.t('drag.asking')}</Status>;
  const nameOf = (id: string) => {
    const host = hosts.get(id);
    return host ? createHostNamer(i18n).within(host) : id;
  };
  const results = preview.verdicts.filter(({ machine }) => chosen === null || machine === chosen);
  const host = fittingHost(preview, chosen);
  if (host !== undefined) {
    const others = results.filter(({ refusals }) => refusals.length === 0).length - 1;
    return (
      <Status tone="ok">
        {i18n.t(isDecided ? 'import.fit.target' : others > 0 ? 'import.fit.several' : 'import.fit', { host: nameOf(host), count: others })}
      </Status>
    );
  }
  const reasons = results.flatMap(({ machine, refusals }) =>
    refusals.slice(0, chosen === null ? 1 : undefined).map((refusal) => i18n.format(describeRefusal(refusal, nameOf(machine)))),
  );
  return (
    <div>
      <Status tone="warn">{chosen === null ? i18n.t('placement.title_none') : i18n.t('import.fit.not', { host: nameOf(chosen) })}</Status>
      <ul className={styles.reasons}>
        {[...new Set(reasons)].slice(0, REFUSALS_MAX).map((reason) => (
          <li key={reason}>{reason}</li>
        ))}
      </ul>
    </div>
  );
}
