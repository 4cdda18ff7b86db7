import type { ApiError } from '../../api/generated/contract';
import { describeError, toSentence } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { Disclosure, Notice } from '../../primitives/Panel';

/** An error with its cause and remedy. Some codes mean something else here than when they concern a host. */
export function ImportError({ error }: { error: ApiError }) {
  const i18n = useI18n();
  const specific = i18n.find(`import.error.${error.code}`);
  const { cause, remedy, details } = specific === undefined ? describeError(error, i18n) : { cause: specific, remedy: undefined, details: error.message };
  const hostRemedy = error.code === 'import_failed' && typeof error.details['remedy'] === 'string' ? toSentence(error.details['remedy']) : undefined;
  return (
    <div role="alert">
      <Notice tone="no">
        {i18n.join(cause, remedy, hostRemedy)}
        <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
      </Notice>
    </div>
  );
}
