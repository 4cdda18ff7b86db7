import type { Lab } from '../../api/generated/contract';
import type { I18n } from '../../i18n/useI18n';

/** Describes what one student gets. */
export function describeSize({ nodes, checks }: Lab, i18n: I18n): string {
  const memory = nodes.reduce((total, node) => total + node.memory_mib, 0);
  return i18n.join(i18n.t('labs.size', { count: nodes.length, memory }), i18n.t('labs.size.checks', { count: checks.length }));
}
