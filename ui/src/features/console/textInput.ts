/** The `keyCode` that browsers report while an input method (IME) is processing a key. */
const IME_KEY_CODE = 229;

/**
 * Works around two problems in how xterm.js reads text that arrives without key events.
 *
 * xterm.js reads IME input by comparing its hidden textarea with the previous contents, and in WebKit it picks up old
 * characters again: after `echo `, 你 would arrive as `echo 你`. The textarea is therefore emptied between
 * compositions. xterm.js also drops text inserted in one piece (by an emoji picker or on-screen keyboard) after most
 * keys, so that text is passed to `onText` here.
 *
 * `keepTyped` leaves typed characters in the textarea for screen readers. Returns a function that removes the
 * listeners.
 */
export function attachTextInput(
  container: HTMLElement,
  textarea: HTMLTextAreaElement,
  { keepTyped, onText }: { readonly keepTyped: boolean; readonly onText: (text: string) => void },
): () => void {
  let isComposing = false;
  /** Whether xterm.js has already read the character from its key event. */
  let isHandledByKey = false;
  const clearTextarea = () => {
    if (!isComposing) textarea.value = '';
  };
  const listeners = {
    keydown: (event: KeyboardEvent) => {
      isHandledByKey = false;
      // The only advance signal that a composition may start.
      // oxlint-disable-next-line typescript/no-deprecated
      if (event.keyCode === IME_KEY_CODE) clearTextarea();
    },
    keypress: () => {
      isHandledByKey = true;
    },
    compositionstart: () => {
      isComposing = true;
    },
    compositionend: () => {
      isComposing = false;
      // xterm.js reads the composed text in its own timeout; the nested timeout runs after that.
      setTimeout(() => setTimeout(clearTextarea));
    },
    input: (event: Event) => {
      if (!(event instanceof InputEvent) || isComposing || event.isComposing || event.inputType !== 'insertText') return;
      event.stopImmediatePropagation();
      if (isHandledByKey && keepTyped) return;
      if (!isHandledByKey && event.data !== null) onText(event.data);
      textarea.value = '';
    },
  };
  const entries = Object.entries(listeners) as [string, EventListener][];
  // Capture on the container to run before xterm.js, which listens on the textarea.
  for (const [name, listener] of entries) container.addEventListener(name, listener, { capture: true });
  return () => {
    for (const [name, listener] of entries) container.removeEventListener(name, listener, { capture: true });
  };
}
