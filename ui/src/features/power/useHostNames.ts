import type { HostPowerStatus } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { useI18n } from '../../i18n/useI18n';
import { useLocalHost } from './useLocalHost';

const NAMES_SHOWN_MAX = 5;

type NamedHost = Pick<HostPowerStatus, 'host' | 'name'>;

interface HostNames {
  readonly formatName: (host: NamedHost) => string;
  /** Lists some hosts by name, and counts the rest of a whole room. */
  readonly formatNames: (hosts: readonly NamedHost[]) => string;
}

/** Names the hosts that an agent reports as the table of hosts does, which has another name for this computer. */
export function useHostNames(): HostNames {
  const i18n = useI18n();
  const local = useLocalHost();

  const formatName = ({ host, name }: NamedHost) => (local?.host?.id === host ? createHostNamer(i18n).title(local) : name);

  const formatNames = (hosts: readonly NamedHost[]) => {
    const names = hosts.slice(0, NAMES_SHOWN_MAX).map(formatName);
    const rest = hosts.length - names.length;

    const list = new Intl.ListFormat(i18n.locale, { style: 'narrow' }).format(names);
    return rest === 0 ? list : i18n.t('pool_power.more_hosts', { list, number: rest });
  };

  return { formatName, formatNames };
}
