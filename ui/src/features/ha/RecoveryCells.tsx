// Table cells that the recovery report uses for both hosts and instances.

import type { BackupProof, DataLoss } from '../../api/generated/contract';
import { formatAge, formatElapsed } from '../../domain/format';
import { describeDataLoss, type RecoveryVerdict } from '../../domain/recoveryReport';
import { useI18n } from '../../i18n/useI18n';
import { Status, type Tone } from '../../primitives/Page';
import { useNow } from '../../primitives/useNow';

export const VERDICT_TONES: Readonly<Record<RecoveryVerdict, Tone>> = { down: 'no', manual: 'warn', automatic: 'ok', idle: 'plain' };

/** The time until a recovery is complete. A manual one has a time only if a restore test has measured it. */
export function BackAfter({ seconds }: { seconds: number | undefined }) {
  const i18n = useI18n();
  return seconds === undefined ? null : i18n.t('report.back', { time: formatElapsed(seconds * 1000, i18n.locale) });
}

export function DataLossCell({ loss }: { loss: DataLoss }) {
  const text = describeDataLoss(loss, useI18n());
  if (loss.kind !== 'everything' && loss.kind !== 'unknown') return text;
  return <Status tone={loss.kind === 'everything' ? 'no' : 'warn'}>{text}</Status>;
}

/** When a restore test last passed. A later failure voids that. */
export function BackupProofNote({ proof: { proven_at: provenAt, gap } }: { proof: BackupProof }) {
  const i18n = useI18n();
  const now = new Date(useNow(10_000));
  const proven =
    provenAt === null ? i18n.t('restore_tests.never_proven') : i18n.t('restore_tests.proven', { age: formatAge(new Date(provenAt), now, i18n.locale) });
  return (
    <div>
      <small>{gap === 'test_failed' ? i18n.t('restore_tests.gap.test_failed') : proven}</small>
    </div>
  );
}
