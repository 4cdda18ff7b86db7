import type { ApiError, ClassLab, Lab } from '../api/generated/contract';
import { findRecordHost } from '../domain/webConsole';
import { useSession } from '.';
import { useQuery } from './useQuery';

const RESULTS_INTERVAL_MS = 3_000;
const LIBRARY_INTERVAL_MS = 15_000;

export interface Labs {
  /** The host that is asked, and that takes changes. Undefined while none is connected. */
  readonly host: string | undefined;
  readonly library: readonly Lab[] | undefined;
  readonly classLab: ClassLab | undefined;
  readonly error: ApiError | undefined;
  readonly reload: () => void;
}

function useLabHost(): string | undefined {
  return useSession().pool(({ pool }) => findRecordHost(pool.hosts)?.id);
}

/** Returns how many of these users have a result in any lab. */
export function useLabResultCount(users: readonly string[]): number {
  const host = useLabHost();
  const classes = useQuery('list_class_labs', host === undefined ? undefined : { host }).data ?? [];

  return classes.flatMap(({ students }) => students).filter(({ user, results }) => users.includes(user) && results.length > 0).length;
}

/** Follows the pool's labs, and the work of one class. */
export function useLabs(className: string): Labs {
  const host = useLabHost();
  const args = host === undefined ? undefined : { host };
  const library = useQuery('list_labs', args, LIBRARY_INTERVAL_MS);
  const classes = useQuery('list_class_labs', args, RESULTS_INTERVAL_MS);

  // The agents list only classes that have an owner.
  const empty: ClassLab = { class: className, assignment: null, is_updating: false, students: [] };
  return {
    host,
    library: library.data,
    classLab: classes.data && (classes.data.find((found) => found.class === className) ?? empty),
    error: library.error ?? classes.error,
    reload: () => {
      library.reload();
      classes.reload();
    },
  };
}
