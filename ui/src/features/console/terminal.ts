import { FitAddon } from '@xterm/addon-fit';
import { Terminal, type ITheme } from '@xterm/xterm';
import '@xterm/xterm/css/xterm.css';

import { readTextEntry } from './textEntry';
import { fitInto, steppedFrom, type Size } from './textSize';

const DARK: ITheme = {
  background: '#0b1417',
  foreground: '#d7e6e6',
  cursor: '#5cc3cc',
  selectionBackground: '#2a5a61',
};

const LIGHT: ITheme = {
  background: '#fbfdfd',
  foreground: '#12262b',
  cursor: '#0d6a74',
  cursorAccent: '#ffffff',
  selectionBackground: '#bfe0e2',
  black: '#12262b',
  red: '#a83c25',
  green: '#1f7551',
  yellow: '#7d5208',
  blue: '#2f5985',
  magenta: '#653f66',
  cyan: '#0d6a74',
  white: '#5c727a',
  brightBlack: '#47606a',
  brightRed: '#bf4a2a',
  brightGreen: '#2d8a62',
  brightYellow: '#96650f',
  brightBlue: '#3b6fa5',
  brightMagenta: '#7d4f7e',
  brightCyan: '#128490',
  brightWhite: '#12262b',
};

/** Guests choose their colours for other terminals: a firmware's white on black is grey on near-black in the light theme. WCAG's level AAA. */
const CONTRAST_MIN = 7;

/** How much may wait to be drawn. */
const WAITING_BYTES_MAX = 4 * 1024 * 1024;

/** Empties a terminal, its past included, and ends every mode that a guest has set. */
const FULL_RESET = '\u001bc';

/** By how much each key with Ctrl changes the letters; 0 gives the choice back. */
const TEXT_STEPS: Readonly<Record<string, number>> = { '+': 1, '=': 1, '-': -1, '0': 0 };

/** A terminal on the screen. */
export interface TerminalView {
  /** Makes it as empty as a new one. */
  readonly clear: () => void;
  readonly write: (bytes: Uint8Array) => void;
  /** Types a text, whatever is in it. */
  readonly paste: (text: string) => void;
  /** Follows the window from light to dark and back. */
  readonly paint: (dark: boolean) => void;
  /** Shows letters of this size; null for as large as eighty columns allow. */
  readonly setText: (px: number | null) => void;
  readonly focus: () => void;
  readonly dispose: () => void;
}

interface TerminalOptions {
  /** Its name, for those who do not see it. */
  readonly label: string;
  readonly dark: boolean;
  /** Letters' size in CSS pixels; null for as large as eighty columns allow. */
  readonly textPx: number | null;
  /** Tells screen readers what it shows. That costs time with each line. */
  readonly speaks: boolean;
  readonly onTyped: (text: string) => void;
  /** Somebody pastes what the guest would run at once; nothing of it is typed yet. */
  readonly onPastedLines: (text: string) => void;
  /** Ctrl+Shift+Escape: a terminal takes Tab and Escape for itself, so this is the keyboard's way out. */
  readonly onLeave: () => void;
  /** Ctrl with +, − or 0: another size of the letters is wanted. */
  readonly onText: (px: number | null) => void;
  /** It has another size now, which the guest does not learn by itself. */
  readonly onSize: (size: Size) => void;
  /** After each output: whether there is nothing to read on it. */
  readonly onBlank: (isBlank: boolean) => void;
}

function isBlank({ rows, buffer: { active } }: Terminal): boolean {
  for (let row = 0; row < rows; row += 1) if (active.getLine(active.baseY + row)?.translateToString().trim()) return false;
  return true;
}

/** Opens a terminal in `host` that keeps to its size. */
export function openTerminal(host: HTMLElement, options: TerminalOptions): TerminalView {
  const { label, dark, speaks, onTyped, onPastedLines, onLeave } = options;
  let { textPx } = options;
  const terminal = new Terminal({
    fontFamily: getComputedStyle(document.documentElement).getPropertyValue('--mono'),
    lineHeight: 1.2,
    cursorBlink: !window.matchMedia('(prefers-reduced-motion: reduce)').matches,
    scrollback: 5000,
    screenReaderMode: speaks,
    theme: dark ? DARK : LIGHT,
    minimumContrastRatio: CONTRAST_MIN,
    // What a guest prints is not to be trusted: its links lead nowhere.
    linkHandler: { activate: () => undefined },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.open(host);
  terminal.textarea?.setAttribute('aria-label', label);
  const endTextEntry = terminal.textarea && readTextEntry(host, terminal.textarea, { keeps: speaks, onText: onTyped });
  terminal.attachCustomKeyEventHandler((event) => {
    const pressed = event.type === 'keydown';
    const step = event.ctrlKey && !event.altKey ? TEXT_STEPS[event.key] : undefined;
    if (step !== undefined) {
      // The whole window's text stays as it is.
      event.preventDefault();
      event.stopPropagation();
      if (pressed) options.onText(step === 0 ? null : steppedFrom(terminal.options.fontSize ?? 0, step));
      return false;
    }
    if (!event.ctrlKey || !event.shiftKey) return true;
    switch (event.code) {
      case 'Escape':
        if (pressed) onLeave();
        return false;
      // As in every terminal of Linux, where Ctrl+C alone is the guest's.
      case 'KeyC':
        event.preventDefault();
        // The page's clipboard interface asks for permission; the terminal answers this with what is selected.
        // eslint-disable-next-line @typescript-eslint/no-deprecated
        if (pressed) document.execCommand('copy');
        return false;
      // The web view pastes by itself, and the terminal hears of that.
      case 'KeyV':
        return false;
      default:
        return true;
    }
  });
  terminal.onData(onTyped);
  terminal.onWriteParsed(() => options.onBlank(isBlank(terminal)));
  // A middle click pastes what was selected last, wherever that was, and a line's end runs it.
  const onPaste = (event: ClipboardEvent) => {
    const text = event.clipboardData?.getData('text/plain') ?? '';
    if (!/[\r\n]/.test(text)) return;
    event.preventDefault();
    event.stopPropagation();
    onPastedLines(text);
  };
  host.addEventListener('paste', onPaste, { capture: true });
  const fitAgain = () => {
    const size = fitInto(host, terminal, fit, textPx);
    if (size) options.onSize(size);
  };
  const observer = new ResizeObserver(fitAgain);
  observer.observe(host);
  // Whoever walks along the tabs by keyboard is not pulled into the terminal.
  if (!document.activeElement?.matches('[role=tab]:focus-visible')) terminal.focus();
  let waiting = 0;
  return {
    write: (bytes) => {
      // A guest that prints faster than can be drawn loses lines; it does not fill the window's memory.
      if (waiting + bytes.length > WAITING_BYTES_MAX) return;
      waiting += bytes.length;
      terminal.write(bytes, () => (waiting -= bytes.length));
    },
    // As a sequence, it takes its turn behind what still waits to be drawn.
    clear: () => terminal.write(FULL_RESET),
    paint: (inDark) => {
      terminal.options.theme = inDark ? DARK : LIGHT;
    },
    setText: (px) => {
      if (px === textPx) return;
      textPx = px;
      fitAgain();
    },
    focus: () => terminal.focus(),
    paste: (text) => {
      terminal.focus();
      terminal.paste(text);
    },
    dispose: () => {
      host.removeEventListener('paste', onPaste, { capture: true });
      endTextEntry?.();
      observer.disconnect();
      terminal.dispose();
    },
  };
}
