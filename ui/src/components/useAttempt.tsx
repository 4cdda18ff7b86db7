import { useState, type ReactNode } from 'react';

import type { ApiError } from '../api/generated/contract';
import { formatError } from '../domain/errors';
import { useI18n } from '../i18n/useI18n';
import { toCommandRefused } from '../platform/platform';
import { Notice } from '../primitives/Panel';

interface Attempt {
  readonly isBusy: boolean;
  /** Why the last request has failed, until the next one starts. */
  readonly failure: ReactNode;
  /** Does nothing while a request is running. */
  readonly run: (request: () => Promise<unknown>) => void;
}

/** Runs a form's requests. It needs no session, which the first host's page does not have. */
export function useAttempt(): Attempt {
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState<ApiError>();

  const run = (request: () => Promise<unknown>) => {
    if (isBusy) return;
    setBusy(true);
    setError(undefined);
    void request()
      .catch((thrown: unknown) => setError(toCommandRefused(thrown, '').error))
      .finally(() => setBusy(false));
  };
  return { isBusy, failure: error && <Failure error={error} />, run };
}

export function Failure({ error }: { error: ApiError }) {
  const i18n = useI18n();
  return (
    <div role="alert">
      <Notice tone="no">{formatError(error, i18n)}</Notice>
    </div>
  );
}
