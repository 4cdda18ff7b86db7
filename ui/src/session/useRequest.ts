import { useState } from 'react';

import type { ApiError } from '../api/generated/contract';
import { toCommandRefused } from '../platform/platform';

/** Runs one request at a time, and keeps its error. Unlike `useDialogSubmit`, it needs no session. */
export function useRequest() {
  const [state, setState] = useState<{ isBusy: boolean; error?: ApiError }>({ isBusy: false });
  const run = (request: () => Promise<unknown>) => {
    if (state.isBusy) return;
    setState({ isBusy: true });
    request().then(
      () => setState({ isBusy: false }),
      (thrown: unknown) => setState({ isBusy: false, error: toCommandRefused(thrown, '').error }),
    );
  };
  return { ...state, run };
}
