// Follows a serial console without showing a terminal or sending it anything.

import { Terminal } from '@xterm/xterm';

/** Large enough for the cursor positions that a full-screen program uses in a maximized console. */
const SCREEN = { cols: 200, rows: 60 };

/** Limit on output that is queued for parsing. A guest that prints faster loses some of it. */
const PENDING_BYTES_MAX = 256 * 1024;

const REFRESH_INTERVAL_MS = 500;

export interface SerialTail {
  readonly write: (bytes: Uint8Array) => void;
  readonly dispose: () => void;
}

/**
 * Interprets output as a terminal would, and reports the last lines that have text. The terminal's replies to the
 * guest's queries are dropped: they would be typed into the user's session.
 */
export function followSerialOutput(lineCount: number, onLines: (lines: readonly string[]) => void): SerialTail {
  const terminal = new Terminal({ ...SCREEN, scrollback: 0, logLevel: 'off' });
  let pendingBytes = 0;
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isDisposed = false;
  const report = () => {
    timer = undefined;
    const lines = Array.from({ length: SCREEN.rows }, (_, row) => terminal.buffer.active.getLine(row)?.translateToString(true) ?? '');
    onLines(lines.filter((line) => line.trim() !== '').slice(-lineCount));
  };
  return {
    write: (bytes) => {
      if (pendingBytes > PENDING_BYTES_MAX) return;
      pendingBytes += bytes.length;
      terminal.write(bytes, () => {
        pendingBytes -= bytes.length;
        if (!isDisposed) timer ??= setTimeout(report, REFRESH_INTERVAL_MS);
      });
    },
    dispose: () => {
      isDisposed = true;
      clearTimeout(timer);
      terminal.dispose();
    },
  };
}
