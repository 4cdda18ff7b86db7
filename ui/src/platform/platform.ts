// The `Platform` interface between the UI and its backend, and the error type for failed commands.

import type {
  AccountChange,
  AccountOverview,
  ApiError,
  BackupDownload,
  BackupSessionRef,
  Command,
  CommandError,
  CommandResults,
  ExportFile,
  InitialState,
  SignInOptions,
  TotpSetup,
  UiEvent,
  UploadedFile,
  UploadedPackage,
  StickImage,
} from '../api/generated/contract';
import type { ManualAddress } from '../domain/manual';
import type { PlatformFeature } from '../domain/platformFeatures';
import type { Clock } from '../primitives/useNow';
import type { PracticeController } from './practice/controller';

export type CommandName = Command['name'];

/** Argument type of the command `Name`. */
export type CommandArgs<Name extends CommandName> = Extract<Command, { name: Name }>['args'];

/** The far end of a stream: an instance's serial console, its display (RFB protocol), or a shell on the host. */
export type StreamTarget = { readonly kind: 'console' | 'screen'; readonly instance: string } | { readonly kind: 'shell' } | ContainerStream;

/** The log of an app's container, or a shell in it. `instance_shell` is for an instance that is itself a container. */
export interface ContainerStream {
  readonly kind: 'container';
  readonly instance: string;
  readonly container: string;
  readonly view: 'logs' | 'shell' | 'instance_shell';
}

/** Callbacks for a console, display or shell stream. */
export interface StreamListener {
  /** Called once connected. An idle guest may send no data for a long time afterwards. */
  readonly onOpen?: () => void;
  readonly onData: (bytes: Uint8Array) => void;
  /** Called when the stream closes, with an error if it could not be opened. No callbacks follow. */
  readonly onClose: (refusal?: CommandRefused) => void;
}

/** Terminal dimensions, in characters. */
export interface TerminalSize {
  readonly cols: number;
  readonly rows: number;
}

/** Handle to an open console, display or shell stream. */
export interface GuestStream {
  /** Sends input. Input written before the stream opens is buffered until then. */
  readonly write: (bytes: Uint8Array) => void;
  /** Sets a shell's terminal size. A serial console has no way to receive it. */
  readonly resize: (size: TerminalSize) => void;
  /** Disconnects without affecting the guest or its other viewers. */
  readonly close: () => void;
}

/** Callbacks for the backend's event stream. */
export interface UiEventListener {
  /** Called for each event. After every connect or reconnect, the first event is `read_again`. */
  readonly onEvent: (event: UiEvent) => void;
  /** Called when the event stream drops. It reconnects automatically. */
  readonly onDisconnect: () => void;
}

/** The signed-in user's own credentials and sessions. A failed request throws `CommandRefused`. */
export interface AccountClient {
  overview(): Promise<AccountOverview & SignInOptions>;
  /** Resolves to the new recovery codes, if there are any. */
  change(change: AccountChange): Promise<string[]>;
  addPasskey(name: string): Promise<void>;
  beginTotp(): Promise<TotpSetup>;
  /** Whether the user has signed in recently enough to change the pool's hosts. */
  isRecent(): Promise<boolean>;
}

/** A file of an export that is ready on its host. */
export interface ExportDownload {
  readonly host: string;
  readonly instance: string;
  readonly export: string;
  readonly file: ExportFile;
}

/**
 * The only interface between the UI and its backend. Code outside `src/platform` does not depend on whether the
 * backend is Tauri or an HTTP server.
 */
export interface Platform {
  /** State embedded in the page, if any, so that the first render needs no round trip. */
  readonly initialState: InitialState | undefined;
  /**
   * Runs a backend command.
   *
   * @throws {CommandRefused} if the command fails.
   */
  call<Name extends CommandName>(name: Name, args: CommandArgs<Name>): Promise<CommandResults[Name]>;
  /** Subscribes to backend events and returns the unsubscribe function. */
  subscribe(listener: UiEventListener): () => void;
  /** Attaches to an instance's console or display, or opens a shell on the host. */
  openStream(target: StreamTarget, host: string, listener: StreamListener): GuestStream;
  /** Shows a desktop notification. */
  notify(title: string, text: string): void;
  /** Enters or leaves full-screen mode. */
  setFullscreen(enabled: boolean): void;
  /** Whether the UI may run on another computer than the backend, whose 127.0.0.1 it then cannot reach. */
  readonly isRemote?: boolean;
  /** Opens a local port (`127.0.0.1:20080`) or a URL (`https://…`) in the user's browser. */
  openInBrowser(address: string): Promise<void>;
  /** Shows a section of the manual in a window or tab of its own. Unavailable in the practice pool's own file. */
  readonly openManual: ((address: ManualAddress) => Promise<void>) | undefined;
  /**
   * Shows the native file picker and resolves to the selected path, or `undefined` if cancelled. Unavailable in a
   * browser, which does not expose paths.
   */
  readonly chooseFile: ((title: string) => Promise<string | undefined>) | undefined;
  /** Like `chooseFile`, for a folder. */
  readonly chooseFolder: ((title: string) => Promise<string | undefined>) | undefined;
  /** Reports that the pool has been rendered for the first time. */
  reportFirstRender(): void;
  /** The features that this backend does not have. The UI shows nothing of them. */
  readonly missingFeatures?: ReadonlySet<PlatformFeature>;
  /** Leads to the app's other pools. Absent in the practice pool and the web console. */
  readonly pools?: { readonly current: string; readonly open: (pool: string) => Platform } | undefined;
  /** The pool's time, if it is not this computer's. */
  readonly clock?: Clock;
  /** Controls the simulation. Available only in the practice pool. */
  readonly practice?: PracticeController;
  /** Hands a download that has been started to the browser. Without it, the backend saves the file. */
  readonly downloadInBrowser?: (session: BackupSessionRef, download: BackupDownload) => Promise<void>;
  /** Sends a range of a file's bytes to an upload on a host. Available only in a browser. */
  readonly uploadChunk?: (host: string, upload: string, file: File, start: number, end: number) => Promise<UploadedFile>;
  /** Hands an exported file to the browser. Without it, the backend saves the files in a folder. */
  readonly downloadExport?: ((download: ExportDownload) => Promise<void>) | undefined;
  /** Hands a host's image of the USB stick to the browser. Without it, the backend saves the file. */
  readonly downloadStick?: ((download: { host: string; stick: StickImage }) => Promise<void>) | undefined;
  /** Gives the web console an agent's package to install on hosts. */
  readonly uploadPackage?: ((file: File, onProgress: (percent: number) => void) => Promise<UploadedPackage>) | undefined;
  /** Available only in the web console, which has neither SSH keys nor files of its own. */
  readonly account?: AccountClient | undefined;
  /** Ends the session. Available only in a browser. */
  readonly signOut?: () => Promise<void>;
  /** Sets the page's zoom factor. Unavailable in a browser, which has its own zoom shortcuts. */
  readonly zoom: ((factor: number) => void) | undefined;
}

/** Thrown when a command fails; wraps the backend's error. */
export class CommandRefused extends Error {
  readonly error: ApiError;
  readonly host: string | null;
  readonly requestId: string;

  constructor(response: CommandError) {
    super(response.error.message);
    this.name = 'CommandRefused';
    this.error = response.error;
    this.host = response.machine;
    this.requestId = response.request_id;
  }
}

/**
 * Converts a thrown value or an error response to `CommandRefused`. Anything but a backend error is treated as a
 * transport failure and gets the code `internal`.
 */
export function toCommandRefused(thrown: unknown, requestId: string): CommandRefused {
  if (thrown instanceof CommandRefused) return thrown;
  if (isCommandError(thrown)) return new CommandRefused(thrown);
  return new CommandRefused({
    error: { code: 'internal', message: describeThrown(thrown), details: {} },
    machine: null,
    request_id: requestId,
  });
}

function describeThrown(thrown: unknown): string {
  if (thrown instanceof Error) return thrown.message;
  return typeof thrown === 'string' ? thrown : 'no answer';
}

function isCommandError(value: unknown): value is CommandError {
  if (typeof value !== 'object' || value === null || !('error' in value) || !('request_id' in value)) return false;
  const { error } = value;
  return typeof error === 'object' && error !== null && 'code' in error && 'message' in error;
}
