import { useEffect, useState } from 'react';

import type { WaitingHostDetails } from '../../api/generated/contract';
import { toCommandRefused } from '../../platform/platform';

const POLL_INTERVAL_MS = 2000;

interface PolledDetails {
  readonly details: WaitingHostDetails;
  readonly isAnswering: boolean;
  /** Whether the PC has booted the stick again, and so has new words. */
  readonly hasStartedOver: boolean;
}

/** Keeps a PC's details current. `load` must not change between renders. */
export function usePolledDetails(initial: WaitingHostDetails, load: () => Promise<WaitingHostDetails>): PolledDetails {
  const [state, setState] = useState<PolledDetails>({ details: initial, isAnswering: true, hasStartedOver: false });

  useEffect(() => {
    let isActive = true;
    const poll = async () => {
      try {
        const details = await load();
        if (isActive) setState({ details, isAnswering: true, hasStartedOver: false });
      } catch (thrown) {
        const hasStartedOver = toCommandRefused(thrown, '').error.details['why'] === 'wrong_words';
        if (isActive) setState(({ details }) => ({ details, isAnswering: false, hasStartedOver }));

        // Every further request would use up a guess.
        if (hasStartedOver) return;
      }
      if (isActive) timer = setTimeout(() => void poll(), POLL_INTERVAL_MS);
    };

    let timer = setTimeout(() => void poll(), POLL_INTERVAL_MS);
    return () => {
      isActive = false;
      clearTimeout(timer);
    };
  }, [load]);
  return state;
}
