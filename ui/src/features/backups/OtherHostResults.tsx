import type { HostOutcome } from '../../api/generated/contract';
import { createHostNamer, formatNameList } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { useSession } from '../../session';
import { ErrorNotice } from './ErrorNotice';

/**
 * Shows the outcome of applying backup settings to other hosts. Given `originId`, also lists the hosts left
 * unchanged.
 */
export function OtherHostResults({ originId, outcomes }: { originId?: string; outcomes: readonly HostOutcome[] }) {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);
  const namer = createHostNamer(i18n);
  const succeeded = outcomes.filter(({ error }) => error === null);
  const succeededNames = succeeded.flatMap(({ machine: hostId }) => hosts.get(hostId) ?? []).map(namer.within);
  const skippedNames = [...hosts.values()].filter(({ id }) => id !== originId && !outcomes.some(({ machine: hostId }) => hostId === id)).map(namer.within);
  return (
    <>
      {succeededNames.length > 0 && <p>{i18n.t('backups.others', { hosts: formatNameList(succeededNames, i18n) })}</p>}
      {originId !== undefined && outcomes.length > 0 && skippedNames.length > 0 && (
        <p>{i18n.t('backups.others.not', { hosts: formatNameList(skippedNames, i18n) })}</p>
      )}
      {outcomes.map(({ machine: id, error }) => {
        const host = hosts.get(id);
        return error !== null && <ErrorNotice key={id} error={error} title={host && namer.title(host)} />;
      })}
    </>
  );
}
