// `Platform` implementation for a browser: HTTP for commands, and WebSockets for events and streams.

import type { CommandResults, UploadedPackage } from '../api/generated/contract';
import { FIRST_POOL } from '../domain/pools';
import { uuidV7 } from '../domain/uuid';
import { createAccountClient } from './account';
import { createSocket, isWebConsoleToken, requestJson, signOut } from './browserSession';
import { subscribeToEvents } from './eventStream';
import { openManual } from './manualTab';
import {
  toCommandRefused,
  type CommandArgs,
  type CommandName,
  type CommandRefused,
  type GuestStream,
  type Platform,
  type StreamTarget,
  type StreamListener,
} from './platform';

/** Limit on input buffered before the stream opens; far more than a user can type in that time. */
const PENDING_INPUT_BYTES_MAX = 4096;

/** Creates the platform for a browser that is signed in with `token`. */
export function createHttpPlatform(token: string, pool = FIRST_POOL): Platform {
  const query = pool === FIRST_POOL ? '' : `?pool=${pool}`;
  return {
    initialState: undefined,
    pools: isWebConsoleToken(token) ? undefined : { current: pool, open: (other) => createHttpPlatform(token, other) },
    call: (name, args) => call(token, query, name, args),
    subscribe: (listener) => subscribeToEvents(token, query, listener),
    openStream: (target, host, listener) => openStream(token, query, target, host, listener),
    signOut: () => signOut(token, '/api/logout'),
    account: createAccountClient(token),
    uploadChunk: (host, upload, file, start, end) => {
      const path = `/api/uploads/${host}/${upload}/${encodeURIComponent(file.name)}?at=${String(start)}&total=${String(file.size)}${query.replace('?', '&')}`;
      return requestJson(token, path, uuidV7(), file.slice(start, end));
    },
    downloadInBrowser: (session, download) => downloadInBrowser(token, query, { session, download }),
    downloadStick: (download) => downloadInBrowser(token, query, download),
    downloadExport: isWebConsoleToken(token) ? (download) => downloadInBrowser(token, query, download) : undefined,
    uploadPackage: isWebConsoleToken(token) ? (file, onProgress) => uploadPackage(token, file, onProgress) : undefined,
    isRemote: !['localhost', '127.0.0.1', '[::1]'].includes(location.hostname),
    openInBrowser,
    openManual,
    notify,
    setFullscreen,
    chooseFile: undefined,
    chooseFolder: undefined,
    reportFirstRender: () => undefined,
    zoom: undefined,
  };
}

function call<Name extends CommandName>(token: string, query: string, name: Name, args: CommandArgs<Name>): Promise<CommandResults[Name]> {
  const requestId = uuidV7();
  return requestJson(token, `/api/call${query}`, requestId, { request_id: requestId, command: { name, args } });
}

/** The size of a request that the manual asks a reverse proxy to accept. */
const PACKAGE_CHUNK_BYTES = 4 * 2 ** 20;

async function uploadPackage(token: string, file: File, onProgress: (percent: number) => void): Promise<UploadedPackage> {
  const id = uuidV7();
  for (let at = 0; ; at += PACKAGE_CHUNK_BYTES) {
    const path = `/api/packages/${id}?at=${String(at)}&total=${String(file.size)}`;
    // The server answers the last chunk with the package or with an error.
    const uploaded = await requestJson<UploadedPackage | null>(token, path, uuidV7(), file.slice(at, at + PACKAGE_CHUNK_BYTES));
    if (uploaded) return uploaded;
    onProgress(Math.floor((100 * (at + PACKAGE_CHUNK_BYTES)) / file.size));
  }
}

/** A link cannot send the token, so it carries a ticket that works once. */
async function downloadInBrowser(token: string, query: string, request: object): Promise<void> {
  const ticket = await requestJson<string>(token, `/api/downloads${query}`, uuidV7(), request);
  Object.assign(document.createElement('a'), { href: `/api/downloads/${ticket}`, download: '' }).click();
}

function openInBrowser(address: string): Promise<void> {
  window.open(address.includes('://') ? address : `http://${address}/`, '_blank', 'noopener');
  return Promise.resolve();
}

function notify(title: string, text: string): void {
  // Never prompt for permission: browsers allow that only in response to a click.
  if ('Notification' in window && Notification.permission === 'granted') new Notification(title, { body: text });
}

/** Enters or leaves the browser's full-screen mode. */
export function setFullscreen(enabled: boolean): void {
  // If the browser denies the request, its own full-screen shortcut still works.
  const transition = enabled ? document.documentElement.requestFullscreen() : document.exitFullscreen();
  transition.catch(() => undefined);
}

function openStream(token: string, query: string, target: StreamTarget, host: string, listener: StreamListener): GuestStream {
  const resource = target.kind === 'shell' ? host : `${host}/${target.instance}`;
  const container = target.kind === 'container' ? `/${encodeURIComponent(target.container)}/${target.view}` : '';
  return openSocket(token, `/api/${target.kind}/${resource}${container}${query}`, listener);
}

/** Opens the WebSocket of a console, a display or a shell. */
export function openSocket(token: string, path: string, listener: StreamListener): GuestStream {
  const requestId = uuidV7();
  const socket = createSocket(token, `${path}${path.includes('?') ? '&' : '?'}request_id=${requestId}`);
  socket.binaryType = 'arraybuffer';
  let pendingInput: Uint8Array<ArrayBuffer>[] = [];
  let pendingBytes = 0;
  let refusal: CommandRefused | undefined;
  let sizeMessage: string | undefined;
  socket.onopen = () => {
    if (sizeMessage !== undefined) socket.send(sizeMessage);
    for (const bytes of pendingInput) socket.send(bytes);
    pendingInput = [];
    listener.onOpen?.();
  };
  socket.onmessage = (message: MessageEvent<ArrayBuffer | string>) => {
    // The only text message is the error that prevented the stream from opening.
    if (typeof message.data === 'string') refusal = toCommandRefused(JSON.parse(message.data), requestId);
    else listener.onData(new Uint8Array(message.data));
  };
  socket.onclose = () => listener.onClose(refusal);
  return {
    write: (bytes) => {
      const copy = new Uint8Array(bytes);
      if (socket.readyState === WebSocket.OPEN) socket.send(copy);
      else if ((pendingBytes += copy.length) <= PENDING_INPUT_BYTES_MAX) pendingInput.push(copy);
    },
    resize: ({ cols, rows }) => {
      sizeMessage = JSON.stringify({ cols, rows });
      if (socket.readyState === WebSocket.OPEN) socket.send(sizeMessage);
    },
    close: () => {
      socket.onclose = null;
      socket.onmessage = null;
      socket.close();
    },
  };
}
