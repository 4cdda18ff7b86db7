import { useCallback, useEffect, useState } from 'react';

import type { ApiError, CommandResults } from '../api/generated/contract';
import { toCommandRefused, type CommandArgs, type CommandName } from '../platform/platform';
import { useSession } from '.';

/** The latest result of a read-only command. */
export interface Query<Data> {
  /** Undefined until the first success. A later failure keeps the last result. */
  readonly data: Data | undefined;
  readonly error: ApiError | undefined;
  readonly reload: () => void;
}

/**
 * Runs a read-only command while the component is mounted: again whenever the arguments change by value or
 * `revision` changes, and `intervalMs` after each response. Undefined arguments suspend the query.
 */
export function useQuery<Name extends CommandName>(
  name: Name,
  args: CommandArgs<Name> | undefined,
  intervalMs?: number,
  revision?: string,
): Query<CommandResults[Name]> {
  const { platform } = useSession();
  const key = args === undefined ? undefined : JSON.stringify(args);
  const [response, setResponse] = useState<{ key: string; data: CommandResults[Name] | undefined; error: ApiError | undefined }>();
  const [reloads, setReloads] = useState(0);
  useEffect(() => {
    if (key === undefined) return;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isActive = true;
    const poll = async () => {
      try {
        const data = await platform.call(name, JSON.parse(key) as CommandArgs<Name>);
        if (isActive) setResponse({ key, data, error: undefined });
      } catch (thrown) {
        const { error } = toCommandRefused(thrown, '');
        if (isActive) setResponse((last) => ({ key, data: last?.key === key ? last.data : undefined, error }));
      }
      if (isActive && intervalMs !== undefined) timer = setTimeout(() => void poll(), intervalMs);
    };
    void poll();
    return () => {
      isActive = false;
      clearTimeout(timer);
    };
  }, [platform, name, key, intervalMs, revision, reloads]);
  const reload = useCallback(() => setReloads((count) => count + 1), []);
  const current = response?.key === key ? response : undefined;
  return { data: current?.data, error: current?.error, reload };
}
