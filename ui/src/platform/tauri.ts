import { Channel, invoke } from '@tauri-apps/api/core';

import type { CommandResults, Opening, WindowEvent } from '../api/generated/contract';
import {
  refusalFrom,
  type CommandArgs,
  type CommandName,
  type CommandRefused,
  type EventListener,
  type GuestStream,
  type Platform,
  type Shown,
  type StreamListener,
} from './platform';

/** The window inside the app. */
export function tauriPlatform(): Platform {
  document.addEventListener('contextmenu', onlyWhereTextIs);
  return { brought: brought(), call, subscribe, openStream, openPage, notify, fillDisplay, chooseFile, drawn, zoom };
}

/** The app writes it into the page as the page is asked for, so that the first frame is of the pool as it is. */
function brought(): Opening | undefined {
  const written = document.getElementById('opening')?.textContent;
  return written ? (JSON.parse(written) as Opening) : undefined;
}

async function call<Name extends CommandName>(
  name: Name,
  args: CommandArgs<Name>,
): Promise<CommandResults[Name]> {
  const requestId = crypto.randomUUID();
  try {
    return await invoke<CommandResults[Name]>('call', {
      call: { request_id: requestId, command: { name, args } },
    });
  } catch (thrown) {
    throw refusalFrom(thrown, requestId);
  }
}

function subscribe(listener: EventListener): () => void {
  let listening = true;
  const channel = new Channel<WindowEvent>((event) => {
    if (listening) listener.onEvent(event);
  });
  invoke('subscribe', { channel }).catch(() => {
    if (listening) listener.onLost();
  });
  return () => {
    listening = false;
  };
}

/** How long a stream that is closed waits for what was typed before: its guest may read nothing. */
const LAST_KEYS_WITHIN_MS = 10_000;

function openStream(shown: Shown, machine: string, listener: StreamListener): GuestStream {
  const requestId = crypto.randomUUID();
  let closed = false;
  const end = (refusal?: CommandRefused) => {
    if (closed) return;
    closed = true;
    listener.onClose(refusal);
  };
  const channel = new Channel<ArrayBuffer | number[]>((piece) => {
    if (closed) return;
    const bytes = piece instanceof ArrayBuffer ? new Uint8Array(piece) : Uint8Array.from(piece);
    // An empty piece is the last one.
    if (bytes.length === 0) end();
    else listener.onData(bytes);
  });
  const opened = invoke<number>('stream_open', { shown, machine, requestId, channel });
  opened.then(
    () => {
      if (!closed) listener.onOpen?.();
    },
    (thrown: unknown) => end(refusalFrom(thrown, requestId)),
  );
  // Keys go through one chain: two invokes may overtake each other.
  let sent: Promise<unknown> = opened.catch(() => undefined);
  // Those that wait go together: on a busy computer an invoke takes longer than a key.
  const waiting: Uint8Array[] = [];
  const send = async () => {
    const stream = await opened;
    return invoke('stream_write', { stream, data: waiting.splice(0).flatMap((bytes) => Array.from(bytes)) });
  };
  return {
    write: (bytes) => {
      // A copy: whoever writes may use its buffer again.
      if (waiting.push(bytes.slice()) === 1) sent = sent.then(send).catch(() => end());
    },
    resize: ({ cols, rows }) => {
      void opened.then((stream) => invoke('stream_resize', { stream, size: { cols, rows } })).catch(() => undefined);
    },
    close: () => {
      closed = true;
      const overdue = new Promise((resolve) => setTimeout(resolve, LAST_KEYS_WITHIN_MS));
      void Promise.race([sent, overdue])
        .then(async () => invoke('stream_close', { stream: await opened }))
        .catch(() => undefined);
    },
  };
}

async function openPage(address: string): Promise<void> {
  try {
    await invoke('page_open', { address });
  } catch (thrown) {
    throw refusalFrom(thrown, crypto.randomUUID());
  }
}

async function chooseFile(title: string): Promise<string | undefined> {
  // Where no dialog opens, the path can still be typed.
  return (await invoke<string | null>('file_choose', { title }).catch(() => null)) ?? undefined;
}

function notify(title: string, text: string): void {
  void invoke('notify', { title, text }).catch(() => undefined);
}

/** The browser's own menu speaks of reloading; it is of use where something can be copied or pasted. */
function onlyWhereTextIs(event: MouseEvent): void {
  const field = event.target instanceof Element && event.target.closest('input, textarea, [contenteditable]');
  const chosen = window.getSelection()?.toString() ?? '';
  if (!field && chosen === '') event.preventDefault();
}

function zoom(factor: number): void {
  // Of `@tauri-apps/api/webview` this one line is needed: the rest would only make the page open later.
  void invoke('plugin:webview|set_webview_zoom', { value: factor }).catch(() => undefined);
}

function fillDisplay(fill: boolean): void {
  void invoke('plugin:window|set_fullscreen', { value: fill }).catch(() => undefined);
}

function drawn(): void {
  void invoke('window_drawn').catch(() => undefined);
}
