import { useEffect } from 'react';

import { GUEST_INPUT_SELECTOR } from './guestInput';

/**
 * The `keyCode` of a key that an input method editor (IME) has handled. After a composition ends, some browsers give
 * no other indication.
 */
const IME_KEY_CODE = 229;

/**
 * Stops keys that belong to an IME composition, such as Pinyin, from running commands or submitting forms: the IME
 * has already handled them. A guest's console or display is exempt and handles them itself.
 */
export function useImeGuard(): void {
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent) => {
      // In WebKit, only `keyCode` identifies the Enter that commits a composition.
      // oxlint-disable-next-line typescript/no-deprecated
      if (!event.isComposing && event.keyCode !== IME_KEY_CODE) return;
      if (event.target instanceof Element && event.target.closest(GUEST_INPUT_SELECTOR)) return;
      event.stopImmediatePropagation();
      if (event.key === 'Enter') event.preventDefault();
    };
    // Listen in the capture phase, so that this handler runs before any other.
    window.addEventListener('keydown', onKeyDown, { capture: true });
    return () => window.removeEventListener('keydown', onKeyDown, { capture: true });
  }, []);
}
