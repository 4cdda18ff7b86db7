import { useEffect, useId, useLayoutEffect, useRef, type MouseEvent, type ReactNode } from 'react';

import { IconButton } from './Button';
import styles from './Dialog.module.css';
import { offerPlace } from './dialogNotes';

/** How a dialog is left. Where there is no way, only what is in it ends it: no press beside it and no Escape. */
type Leaving = { closeLabel: string; onClose: () => void } | { closeLabel?: undefined; onClose?: undefined };

type DialogProps = Leaving & {
  title: string;
  /** One line beneath the title. */
  line?: string;
  children: ReactNode;
  /** Told loudly: something is dangerous. */
  alarm?: boolean;
  /** A press beside it does not close it: something is under way in it. */
  firm?: boolean;
  /** Without the title bar, for a dialog that is one field. The title is still its name. */
  bare?: boolean;
  /** For much text, which would not fit a small screen otherwise. */
  wide?: boolean;
};

/**
 * A modal dialog: the browser's own, which keeps the focus inside, hides the rest from assistive technology, closes on Escape
 * and gives the focus back.
 */
export function Dialog({ title, line, closeLabel, onClose, children, alarm = false, firm = false, bare = false, wide = false }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const notes = useRef<HTMLDivElement>(null);
  const heading = useId();
  const stays = onClose === undefined;

  useEffect(() => {
    const element = dialog.current;
    const before = document.activeElement;
    if (element && !element.open) {
      element.showModal();
      // By itself it would be the first button, the one that closes.
      const first = element.querySelector<HTMLElement>(stays ? 'button' : 'form :is(input, select, textarea)');
      // A form beneath a long list is not what is read first.
      if (first && (stays || first.getBoundingClientRect().bottom <= element.getBoundingClientRect().bottom)) first.focus();
    }
    return () => {
      element?.close();
      if (before instanceof HTMLElement) before.focus();
    };
  }, [stays]);

  useLayoutEffect(() => (notes.current ? offerPlace(notes.current) : undefined), []);

  const onBackdrop = (event: MouseEvent) => {
    if (event.target === dialog.current && !firm) onClose?.();
  };

  return (
    // Escape is the keyboard's way to do what a press on the backdrop does.
    // eslint-disable-next-line jsx-a11y/no-noninteractive-element-interactions
    <dialog
      ref={dialog}
      className={styles.dialog}
      data-alarm={alarm}
      data-bare={bare}
      data-wide={wide}
      aria-labelledby={heading}
      onCancel={(event) => {
        event.preventDefault();
        onClose?.();
      }}
      // At a second Escape in a row, browsers close it without asking the page.
      onKeyDown={(event) => {
        if (stays && event.key === 'Escape') event.preventDefault();
      }}
      onMouseDown={onBackdrop}
    >
      <div ref={notes} className={styles.notes} />
      <div className={styles.sheet}>
        <header className={bare ? 'visually-hidden' : styles.head}>
          <div>
            <h2 id={heading}>{title}</h2>
            {line !== undefined && <p>{line}</p>}
          </div>
          {!bare && onClose && <IconButton icon="close" label={closeLabel} onClick={onClose} />}
        </header>
        {children}
      </div>
    </dialog>
  );
}
