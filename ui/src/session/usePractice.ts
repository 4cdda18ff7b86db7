import { useSyncExternalStore } from 'react';

import type { Action } from '../api/generated/practice';
import { describeRestriction } from '../domain/practiceRestrictions';
import { useI18n } from '../i18n/useI18n';
import type { PracticeController } from '../platform';
import { useSession } from '.';

/** Returns the simulation's controller. Only for components of the practice pool. */
export function usePractice(): PracticeController {
  const { practice } = useSession().platform;
  if (!practice) throw new Error('usePractice must be used within the practice pool');
  return practice;
}

const subscribeToNothing = () => () => undefined;

/** Returns a function that says why the current lesson forbids a kind of action. On a real pool, it forbids none. */
export function useRestrictions(): (kind: Action['kind'] | undefined) => string | undefined {
  const store = useSession().platform.practice?.store;
  const i18n = useI18n();
  const restrictions = useSyncExternalStore(store?.subscribe ?? subscribeToNothing, () => store?.getState().restrictions);
  return (kind) => restrictions && kind && describeRestriction(restrictions, kind, i18n);
}
