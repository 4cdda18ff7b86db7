import type { ApiError, Command, CommandError, CommandResults, Opening, WindowEvent } from '../api/generated/contract';

/** A command's name. */
export type CommandName = Command['name'];

/** What a command takes. */
export type CommandArgs<Name extends CommandName> = Extract<Command, { name: Name }>['args'];

/** What of a machine is shown: an instance's serial console, its screen, which speaks RFB, or a shell on the machine itself. */
export type Shown = { readonly kind: 'console' | 'screen'; readonly instance: string } | { readonly kind: 'shell' };

/** Bytes and news from an open console or screen. */
export interface StreamListener {
  /** The stream is connected. An idle guest may send nothing for a long time after this. */
  readonly onOpen?: () => void;
  readonly onData: (bytes: Uint8Array) => void;
  /** The stream ended, or with a reason could not be opened; nothing follows. */
  readonly onClose: (refusal?: CommandRefused) => void;
}

/** How many letters a terminal has room for. */
export interface TerminalSize {
  readonly cols: number;
  readonly rows: number;
}

/** An open console, screen or shell. */
export interface GuestStream {
  /** Sends to the guest. What is sent before the stream is open is kept, and goes then. */
  readonly write: (bytes: Uint8Array) => void;
  /** Tells a shell how large its terminal is; a guest's console has no way to hear it. */
  readonly resize: (size: TerminalSize) => void;
  /** Leaves; the guest and its other viewers notice nothing. */
  readonly close: () => void;
}

/** News from the other half of the app. */
export interface EventListener {
  /** Something happened. Whenever the stream opens, the first event says to read everything. */
  readonly onEvent: (event: WindowEvent) => void;
  /** The stream broke; it opens again by itself. */
  readonly onLost: () => void;
}

/**
 * The one seam between the window and whatever is behind it. Nothing outside `src/platform` knows whether that is Tauri or a
 * server.
 */
export interface Platform {
  /** What the page brought along for its first picture, where it did; it saves asking. */
  readonly brought: Opening | undefined;
  /**
   * Asks for something.
   *
   * @throws {CommandRefused} when it was not done.
   */
  call<Name extends CommandName>(name: Name, args: CommandArgs<Name>): Promise<CommandResults[Name]>;
  /** Listens to the pool; the answer ends it. */
  subscribe(listener: EventListener): () => void;
  /** Joins a console or a screen, or opens a shell. */
  openStream(shown: Shown, machine: string, listener: StreamListener): GuestStream;
  /** Has the desktop say something to a person who looks elsewhere. */
  notify(title: string, text: string): void;
  /** Has the window fill the whole display, or gives the rest of it back. */
  fillDisplay(fill: boolean): void;
  /** Shows a page in the person's browser: what a port of this computer serves (`127.0.0.1:20080`), or one of the web (`https://…`). */
  openPage(address: string): Promise<void>;
  /** Asks the person for a file of this computer, and answers its path, or nothing where they chose none; absent in a browser, which tells no paths. */
  readonly chooseFile: ((title: string) => Promise<string | undefined>) | undefined;
  /** Says that the pool has been drawn for the first time. */
  drawn(): void;
  /** Draws the whole page larger than usual, or smaller; absent in a browser, which has keys of its own for it. */
  readonly zoom: ((factor: number) => void) | undefined;
}

/** A command that was not done, with the reason. */
export class CommandRefused extends Error {
  readonly error: ApiError;
  readonly machine: string | null;
  readonly requestId: string;

  constructor(refusal: CommandError) {
    super(refusal.error.message);
    this.name = 'CommandRefused';
    this.error = refusal.error;
    this.machine = refusal.machine;
    this.requestId = refusal.request_id;
  }
}

/** Reads what a failed call threw or answered: a refusal as it is, anything else as a break between the app's two halves. */
export function refusalFrom(thrown: unknown, requestId: string): CommandRefused {
  if (thrown instanceof CommandRefused) return thrown;
  if (isCommandError(thrown)) return new CommandRefused(thrown);
  return new CommandRefused({
    error: { code: 'internal', message: describe(thrown), details: {} },
    machine: null,
    request_id: requestId,
  });
}

function describe(thrown: unknown): string {
  if (thrown instanceof Error) return thrown.message;
  return typeof thrown === 'string' ? thrown : 'no answer';
}

function isCommandError(value: unknown): value is CommandError {
  if (typeof value !== 'object' || value === null || !('error' in value) || !('request_id' in value)) return false;
  const { error } = value;
  return typeof error === 'object' && error !== null && 'code' in error && 'message' in error;
}
