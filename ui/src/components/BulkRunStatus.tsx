import type { ApiError } from '../api/generated/contract';
import { formatError } from '../domain/errors';
import { formatList } from '../domain/format';
import { useI18n } from '../i18n/useI18n';
import { Notice } from '../primitives/Panel';
import { Progress } from '../primitives/Progress';
import type { Batch } from '../session/useBatch';
import type { BulkRun } from '../session/useBulkRun';

interface BulkRunStatusProps<Target> {
  run: BulkRun<Target> | Batch<Target>;
  nameOf: (target: Target) => string;
  /** Replaces the text of an error whose usual remedy does not apply. */
  explain?: (error: ApiError, target: Target) => string | undefined;
}

/** The progress of a bulk run or a batch, and afterwards every target that failed, grouped by error. */
export function BulkRunStatus<Target>({ run: { progress, failures }, nameOf, explain }: BulkRunStatusProps<Target>) {
  const i18n = useI18n();
  if (progress) {
    return (
      <div role="status">
        <Progress text={i18n.t('bulk.progress', { ...progress })} percent={(100 * progress.done) / progress.count} />
      </div>
    );
  }
  const namesByError = new Map<string, string[]>();
  for (const { placed, error } of failures) {
    const text = explain?.(error, placed) ?? formatError(error, i18n);
    namesByError.set(text, [...(namesByError.get(text) ?? []), nameOf(placed)]);
  }
  return [...namesByError].map(([text, names]) => (
    <div key={text} role="alert">
      <Notice tone="no">
        <b>{i18n.t('bulk.failed_for', { names: formatList(names, i18n.locale) })}</b>
        <p>{text}</p>
      </Notice>
    </div>
  ));
}
