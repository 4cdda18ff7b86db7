import type { LabCheckOutcome } from '../api/generated/contract';
import { useI18n } from '../i18n/useI18n';
import { Icon, type IconName } from '../primitives/Icon';
import { tooltipProps } from '../primitives/Tooltip';
import styles from './CheckMark.module.css';

const ICONS: Record<LabCheckOutcome | 'none', IconName> = {
  passed: 'check',
  failed: 'close',
  timed_out: 'close',
  not_running: 'power',
  not_responding: 'clock',
  unknown: 'help',
  none: 'dash',
};

/** The outcome of one of a lab's checks, or a dash if it has not run. */
export function CheckMark({ outcome }: { outcome: LabCheckOutcome | undefined }) {
  const shown = outcome ?? 'none';
  const label = useI18n().t(`lab.outcome.${shown}`);

  return (
    <span role="img" aria-label={label} {...tooltipProps()} className={styles.mark} data-outcome={shown}>
      <Icon name={ICONS[shown]} />
    </span>
  );
}
