import { useEffect, useLayoutEffect, useRef, type KeyboardEvent, type ReactNode } from 'react';
import { createPortal } from 'react-dom';

import styles from './Menu.module.css';

export interface MenuItem {
  readonly id: string;
  readonly label: string;
  /** Secondary text below the label. */
  readonly note?: string;
  readonly tone?: 'best' | 'no';
  readonly checked?: boolean;
  /** The item cannot be selected; `note` gives the reason. */
  readonly blocked?: boolean;
  readonly separated?: boolean;
}

interface MenuProps {
  label: string;
  items: readonly MenuItem[];
  position: { readonly x: number; readonly y: number };
  header?: ReactNode;
  onSelect: (id: string) => void;
  onClose: () => void;
}

/** Minimum gap between the menu and the viewport's edge. */
const VIEWPORT_MARGIN_PX = 8;

/**
 * A popup menu at a point, clamped to the viewport. Arrow keys navigate, Enter selects, and Escape or a click outside
 * closes it. Rendered in a portal, so that no ancestor clips it.
 */
export function Menu({ label, items, position, header, onSelect, onClose }: MenuProps) {
  const menu = useRef<HTMLDivElement>(null);

  const { x, y } = position;
  useLayoutEffect(() => {
    const updatePosition = () => {
      const element = menu.current;
      if (!element) return;
      const { offsetWidth: width, offsetHeight: height } = element;
      element.style.left = `${String(Math.max(VIEWPORT_MARGIN_PX, Math.min(x, window.innerWidth - width - VIEWPORT_MARGIN_PX)))}px`;
      element.style.top = `${String(Math.max(VIEWPORT_MARGIN_PX, Math.min(y, window.innerHeight - height - VIEWPORT_MARGIN_PX)))}px`;
    };
    updatePosition();
    window.addEventListener('resize', updatePosition);
    return () => window.removeEventListener('resize', updatePosition);
  }, [x, y, items]);

  useEffect(() => {
    const previousFocus = document.activeElement;
    menu.current?.querySelector<HTMLElement>('[role^=menuitem]')?.focus();
    const onPointerDown = (event: PointerEvent) => {
      if (!menu.current?.contains(event.target as Node)) onClose();
    };
    document.addEventListener('pointerdown', onPointerDown, true);
    return () => {
      document.removeEventListener('pointerdown', onPointerDown, true);
      if (previousFocus instanceof HTMLElement && !document.querySelector('dialog[open]')) previousFocus.focus();
    };
    // The menu is mounted each time it opens, so this effect only needs to run once.
    // oxlint-disable-next-line react-hooks/exhaustive-deps
  }, []);

  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key === 'Escape' || event.key === 'Tab') {
      event.preventDefault();
      event.stopPropagation();
      onClose();
      return;
    }
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step === undefined) return;
    event.preventDefault();
    const elements = [...(menu.current?.querySelectorAll<HTMLElement>('[role^=menuitem]') ?? [])];
    const focusedIndex = elements.findIndex((item) => item === document.activeElement);
    elements[(focusedIndex + step + elements.length) % elements.length]?.focus();
  };

  return createPortal(
    <div ref={menu} role="menu" tabIndex={-1} aria-label={label} className={styles.menu} onKeyDown={onKeyDown}>
      {header !== undefined && (
        <div className={styles.header} role="presentation">
          {header}
        </div>
      )}
      {items.map((item) => (
        <button
          key={item.id}
          type="button"
          role={item.checked === undefined ? 'menuitem' : 'menuitemradio'}
          aria-checked={item.checked}
          aria-disabled={item.blocked ?? false}
          tabIndex={-1}
          className={styles.item}
          data-tone={item.tone}
          data-separated={item.separated}
          onClick={() => {
            if (item.blocked) return;
            onClose();
            onSelect(item.id);
          }}
        >
          <span>{item.label}</span>
          {item.note !== undefined && <small>{item.note}</small>}
        </button>
      ))}
    </div>,
    document.body,
  );
}
