import { useEffect, useId, useLayoutEffect, useRef, type MouseEvent, type ReactNode } from 'react';

import { IconButton } from './Button';
import styles from './Dialog.module.css';
import { registerToastSlot } from './toastSlots';

/** Without `onClose`, neither Escape nor a backdrop click dismisses the dialog; only its content can. */
type DismissProps = { closeLabel: string; onClose: () => void } | { closeLabel?: undefined; onClose?: undefined };

type DialogProps = DismissProps & {
  title: string;
  subtitle?: string;
  children: ReactNode;
  /** Styles the dialog as a warning about something dangerous. */
  danger?: boolean;
  /** Ignores clicks on the backdrop, such as while an operation is in progress. */
  ignoreBackdropClick?: boolean;
  /** Hides the title bar, for a dialog with a single field. The title remains the accessible name. */
  hideHeader?: boolean;
  /** Widens the dialog, so that long text fits on a small screen. */
  wide?: boolean;
  /** Docks the dialog to the right edge as a side sheet, so that the page stays visible beside a form. */
  sheet?: boolean;
};

/**
 * A modal dialog built on the native `<dialog>`, which traps focus, hides the rest of the page from assistive
 * technology, closes on Escape and restores focus.
 */
export function Dialog({
  title,
  subtitle,
  closeLabel,
  onClose,
  children,
  danger = false,
  ignoreBackdropClick = false,
  hideHeader = false,
  wide = false,
  sheet = false,
}: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  const toastSlot = useRef<HTMLDivElement>(null);
  const headingId = useId();
  const isPersistent = onClose === undefined;

  useEffect(() => {
    const element = dialog.current;
    const previousFocus = document.activeElement;
    if (element && !element.open) {
      element.showModal();
      // By default the browser would focus the first button, which is Close.
      const firstControl = element.querySelector<HTMLElement>(isPersistent ? 'button' : 'form :is(input:not([type="radio"]), input:checked, select, textarea)');
      // Do not focus a field below the fold: the content above it should be read first.
      if (firstControl && (isPersistent || firstControl.getBoundingClientRect().bottom <= element.getBoundingClientRect().bottom)) firstControl.focus();
    }
    return () => {
      element?.close();
      if (previousFocus instanceof HTMLElement) previousFocus.focus();
    };
  }, [isPersistent]);

  useLayoutEffect(() => (toastSlot.current ? registerToastSlot(toastSlot.current) : undefined), []);

  const onBackdropMouseDown = (event: MouseEvent) => {
    if (event.target === dialog.current && !ignoreBackdropClick) onClose?.();
  };

  return (
    // Escape is the keyboard equivalent of a backdrop click.
    // oxlint-disable-next-line jsx-a11y/no-noninteractive-element-interactions
    <dialog
      ref={dialog}
      className={styles.dialog}
      data-alarm={danger}
      data-bare={hideHeader}
      data-wide={wide}
      data-sheet={sheet}
      aria-labelledby={headingId}
      onCancel={(event) => {
        event.preventDefault();
        // A file picker's event of the same name bubbles.
        if (event.target === event.currentTarget) onClose?.();
      }}
      // On a second consecutive Escape, browsers close the dialog without a cancellable `cancel` event.
      onKeyDown={(event) => {
        if (isPersistent && event.key === 'Escape') event.preventDefault();
      }}
      onMouseDown={onBackdropMouseDown}
    >
      <div ref={toastSlot} className={styles.notes} />
      <div className={styles.sheet}>
        <header className={hideHeader ? 'visually-hidden' : styles.head}>
          <div>
            <h2 id={headingId}>{title}</h2>
            {subtitle !== undefined && <p>{subtitle}</p>}
          </div>
          {!hideHeader && onClose && <IconButton icon="close" label={closeLabel} onClick={onClose} />}
        </header>
        {children}
      </div>
    </dialog>
  );
}
