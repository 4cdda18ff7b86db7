import type { Action } from '../../api/generated/practice';
import { explainRefusal, refusal } from '../../platform/practice/errors';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { usePractice } from '../../session/usePractice';

export function usePracticeActions() {
  const { toasts } = useSession();
  const practice = usePractice();
  /** Applies an action, or returns why it is refused. */
  const tryApply = (action: Action): string | undefined => {
    try {
      practice.apply(action);
      return undefined;
    } catch (thrown) {
      return explainRefusal(thrown, practice.store.getState().restrictions);
    }
  };
  /** Applies an action, or shows why it is refused. */
  const apply = (action: Action) => {
    const reason = tryApply(action);
    if (reason !== undefined) showCommandError(toasts, refusal(reason));
  };
  return { tryApply, apply };
}
