// Receives the server's events in a browser.
//
// A browser opens only six HTTP connections to a server, for all tabs together, so a tab must not keep one. WebSockets
// do not count. Server-sent events serve where one does not open: they pass any proxy, and their status tells whether
// the session has ended.

import type { UiEvent } from '../api/generated/contract';
import { createSocket, fetchInSession } from './browserSession';
import type { UiEventListener } from './platform';

const RECONNECT_DELAY_MS = 2000;
/** The server sends something every 4 s, and that of 0.4.0 every 10 s. A host that loses power closes no connection, so only silence shows it. */
const SILENCE_MAX_MS = 12_000;

/** Takes the JSON of an event, or an empty text for a sign of life. */
type Receiver = (text: string) => void;

/** Passes events to `listener`, and reconnects until the returned function is called. */
export function subscribeToEvents(token: string, query: string, listener: UiEventListener): () => void {
  let isSubscribed = true;
  let connection: AbortController;
  let timer: ReturnType<typeof setTimeout> | undefined;

  const restartTimer = (action: () => void, delayMs: number) => {
    clearTimeout(timer);
    timer = setTimeout(action, delayMs);
  };
  const receive: Receiver = (text) => {
    restartTimer(() => connection.abort(), SILENCE_MAX_MS);
    if (text !== '') listener.onEvent(JSON.parse(text) as UiEvent);
  };

  const readEvents = async () => {
    connection = new AbortController();
    receive('');

    const hasOpened = await readSocket(createSocket(token, `/api/events/socket${query}`), connection.signal, receive);
    if (hasOpened || connection.signal.aborted) return;
    await readResponse(await fetchInSession(token, `/api/events${query}`, { signal: connection.signal }), receive);
  };
  const reconnect = () => {
    if (!isSubscribed) return;
    listener.onDisconnect();
    restartTimer(connect, RECONNECT_DELAY_MS);
  };
  const connect = () => void readEvents().then(reconnect, reconnect);

  connect();
  return () => {
    isSubscribed = false;
    connection.abort();
    clearTimeout(timer);
  };
}

/** Resolves when the socket has ended, to whether it ever opened. */
function readSocket(socket: WebSocket, signal: AbortSignal, receive: Receiver): Promise<boolean> {
  return new Promise((resolve) => {
    let hasOpened = false;
    socket.onopen = () => (hasOpened = true);
    socket.onmessage = (message: MessageEvent<string>) => receive(message.data);
    socket.onclose = () => resolve(hasOpened);

    // The close event would wait for a server that may be gone.
    signal.addEventListener('abort', () => {
      socket.onmessage = null;
      socket.close();
      resolve(hasOpened);
    });
  });
}

/** Reads server-sent events from `fetch`, because `EventSource` cannot send the token in a header. */
async function readResponse({ ok, body }: Response, receive: Receiver): Promise<void> {
  if (!ok || !body) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();

  let partialLine = '';
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    receive('');
    const lines = (partialLine + chunk.value).split('\n');
    partialLine = lines.pop() ?? '';
    for (const line of lines) if (line.startsWith('data:')) receive(line.slice('data:'.length));
  }
}
