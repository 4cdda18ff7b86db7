import { useState } from 'react';

import type { ApiError, PoolHost, StorageAction } from '../../api/generated/contract';
import { CommandRefused } from '../../platform';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';

export interface HostRejection {
  readonly host: PoolHost;
  readonly error: ApiError;
}

interface Outcome {
  /** The storage's name on the first host that accepted the action. */
  readonly name: string;
  readonly accepted: readonly PoolHost[];
}

/** Performs a storage action on several hosts, and keeps their rejections for the form to show. */
export function useStorageAction() {
  const session = useSession();
  const [isBusy, setBusy] = useState(false);
  const [rejections, setRejections] = useState<readonly HostRejection[]>([]);

  const performOn = async (host: PoolHost, action: StorageAction) => {
    try {
      return [{ host, name: await session.platform.call('host_storage', { machine: host.id, action }) }];
    } catch (thrown) {
      if (thrown instanceof CommandRefused) setRejections((earlier) => [...earlier, { host, error: thrown.error }]);
      else showCommandError(session.toasts, thrown);
      return [];
    }
  };

  /** The other hosts follow only if the first succeeds, so that a wrong password is tried once. */
  const perform = async ([first, ...others]: readonly PoolHost[], actionFor: (host: PoolHost) => StorageAction): Promise<Outcome> => {
    setBusy(true);
    setRejections([]);
    const results = first ? await performOn(first, actionFor(first)) : [];
    if (results.length > 0) results.push(...(await Promise.all(others.map((host) => performOn(host, actionFor(host))))).flat());
    setBusy(false);
    return { name: results[0]?.name ?? '', accepted: results.map(({ host }) => host) };
  };

  return { perform, isBusy, rejections, clearRejections: () => setRejections([]) };
}
