import type { WaitingHost } from '../../api/generated/contract';
import { formatMib } from '../../domain/format';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';

/** Describes a PC's size in one line. */
export function describePc({ cpus, memory_mib: memory, disks_mib: disks }: WaitingHost, i18n: I18n): string {
  const sizes = disks.map((size) => formatMib(size, i18n.locale)).join(' + ');
  const parts = [i18n.t('onboard.cores', { count: cpus }), i18n.t('onboard.memory', { memory }), ...(sizes === '' ? [] : [i18n.t('onboard.disks', { sizes })])];
  return parts.join(' · ');
}

export function PcProblems({ host }: { host: WaitingHost }) {
  const i18n = useI18n();
  return host.problems.map((problem) => (
    <Notice key={problem} tone="warn">
      {i18n.t(`onboard.problem.${problem}`)}
    </Notice>
  ));
}

export function WordsField({ value, onValue }: { value: string; onValue: (words: string) => void }) {
  const i18n = useI18n();
  return <Field label={i18n.t('onboard.words')} hint={i18n.t('onboard.words.hint')} value={value} onValue={onValue} autoCapitalize="none" autoCorrect="off" />;
}
