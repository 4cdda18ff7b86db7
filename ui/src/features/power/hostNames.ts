import type { I18n } from '../../i18n/useI18n';

const NAMES_SHOWN_MAX = 5;

/** Lists some hosts by name, and counts the rest of a whole room. */
export function formatHostNames(hosts: readonly { readonly name: string }[], i18n: I18n): string {
  const names = hosts.slice(0, NAMES_SHOWN_MAX).map(({ name }) => name);
  const rest = hosts.length - names.length;

  const list = new Intl.ListFormat(i18n.locale, { style: 'narrow' }).format(names);
  return rest === 0 ? list : i18n.t('pool_power.more_hosts', { list, number: rest });
}
