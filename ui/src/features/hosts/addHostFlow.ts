// State machine and address parsing for the add-host wizard.

import type {
  AddHostRequest,
  AddHostOutcome,
  ApiError,
  UnknownHostKey,
  InstallStatus,
  InstallProposal,
  InstallStep,
  LoginCredentials,
  LoginChallenge,
  HostAddress,
  PoolHost,
} from '../../api/generated/contract';

/** The SSH address fields, as entered. */
export interface AddressForm {
  readonly host: string;
  /** Undefined until the user enters a name; until then, the name is derived from `host`. */
  readonly name: string | undefined;
  readonly user: string;
  readonly port: string;
  readonly key: string;
}

/** The state of the wizard. */
export type AddHostStage =
  | { readonly kind: 'address'; readonly isAborted?: true }
  | { readonly kind: 'connecting'; readonly step: AddHostStep }
  | { readonly kind: 'identity'; readonly hostKey: UnknownHostKey }
  | { readonly kind: 'password'; readonly login: string; readonly refused: boolean; readonly skippedKeys: readonly string[] }
  | { readonly kind: 'questions'; readonly challenge: LoginChallenge }
  | { readonly kind: 'passphrase'; readonly path: string; readonly refused: boolean }
  | { readonly kind: 'install'; readonly proposal: InstallProposal; readonly loginPassword: string | undefined }
  | { readonly kind: 'installing'; readonly proposal: InstallProposal }
  | { readonly kind: 'changed'; readonly error: ApiError }
  | { readonly kind: 'failed'; readonly error: ApiError; readonly step: AddHostStep }
  | { readonly kind: 'added'; readonly host: PoolHost };

/** The steps shown in the step indicator. */
export const ADD_HOST_STEPS = ['address', 'identity', 'login', 'look', 'install', 'agent'] as const;
export type AddHostStep = (typeof ADD_HOST_STEPS)[number];

export function stepForStage(stage: AddHostStage): AddHostStep {
  switch (stage.kind) {
    case 'address':
      return 'address';
    case 'failed':
      return stage.step;
    case 'identity':
    case 'changed':
      return 'identity';
    case 'password':
    case 'questions':
    case 'passphrase':
      return 'login';
    case 'install':
      return 'look';
    case 'installing':
      return 'install';
    case 'connecting':
      return stage.step;
    case 'added':
      return 'agent';
  }
}

/**
 * Returns the stage that follows an outcome. The `sudo` prompt is prefilled with the password for the same login,
 * unless `sudo` has rejected one.
 */
export function stageAfterOutcome(outcome: AddHostOutcome, credentials: LoginCredentials | undefined): AddHostStage {
  switch (outcome.outcome) {
    case 'added':
      return { kind: 'added', host: outcome.machine };
    case 'confirm_host_key':
      return { kind: 'identity', hostKey: outcome.question };
    case 'password_needed':
      return { kind: 'password', login: outcome.login, refused: outcome.refused, skippedKeys: outcome.left };
    case 'questions_asked':
      return { kind: 'questions', challenge: outcome.questions };
    case 'install_needed': {
      const { question: proposal } = outcome;
      return { kind: 'install', proposal, loginPassword: proposal.refused === null ? credentials?.secrets[proposal.login] : undefined };
    }
    case 'passphrase_needed':
      return { kind: 'passphrase', path: outcome.path, refused: outcome.refused };
  }
}

/**
 * Returns the stage that follows an error. A changed host key leads to a final stage that cannot be bypassed. A
 * cancellation is not a failure.
 */
export function stageAfterError(error: ApiError): AddHostStage {
  if (error.code === 'cancelled') return { kind: 'address', isAborted: true };
  return error.code === 'host_key_changed' ? { kind: 'changed', error } : { kind: 'failed', error, step: stepForError(error) };
}

/** The range of the progress bar, in percent, for each installation step. Packages take longest. */
const INSTALL_PROGRESS_RANGES: Record<InstallStep, readonly [number, number]> = {
  sending: [0, 20],
  packages: [20, 80],
  agent: [80, 90],
  start: [90, 95],
  check: [95, 100],
};

/** Returns the overall progress of an installation, in percent. */
export function installProgressPercent({ step, percent }: InstallStatus): number {
  const [from, to] = INSTALL_PROGRESS_RANGES[step];
  return from + ((to - from) * (percent ?? 0)) / 100;
}

/** The `agent_missing` reasons that arise while inspecting a host, before any installation. */
const PROBE_FAILURE_REASONS: readonly string[] = ['system', 'arch', 'libc', 'disk', 'no_programs', 'no_answer', 'wrong_platform', 'needs_root'];

/** Infers the step that failed. For example, a login error implies that the host was reached and its key accepted. */
function stepForError({ code, details }: ApiError): AddHostStep {
  switch (code) {
    case 'host_key_unknown':
      return 'identity';
    case 'authentication_failed':
    case 'passphrase_needed':
      return 'login';
    case 'agent_missing':
      return PROBE_FAILURE_REASONS.includes(String(details['why'])) ? 'look' : 'install';
    case 'version_mismatch':
    case 'protocol_violation':
    case 'machine_known':
      return 'agent';
    default:
      return 'address';
  }
}

/**
 * Splits an address such as `ada@server:2222`, `ssh://ada@server:2222` or `ssh -p 2222 ada@server` into the form's
 * fields. A plain host, including an IPv6 address, is left unchanged.
 */
export function splitAddress(form: AddressForm): AddressForm {
  const input = form.host
    .normalize('NFKC')
    .trim()
    .replace(/^ssh\s+/, '');
  const portOption = /(?:^|\s)-p\s*(\d+)(?=\s|$)/.exec(input);
  const target = input
    .replace(portOption?.[0] ?? '', ' ')
    .trim()
    .replace(/^ssh:\/\//i, '')
    .replace(/\/$/, '');
  const match = /^(?:([^@\s:]+)@)?(\[[^\]\s]+\]|[^@\s:]+)(?::(\d{1,5}))?$/.exec(target);
  if (!match) return form;
  const [, user, host = '', port = portOption?.[1]] = match;
  return { ...form, host: host.replace(/^\[|\]$/g, ''), user: user ?? form.user, port: port ?? form.port };
}

/** A name or address, as opposed to a command. Only these can share a line. */
const PLAIN_ADDRESS_PATTERN = /^[^\s,;]+$/;

/** Parses a list of hosts separated by line breaks or commas. Ignores `#` comments, bullets and numbering. */
export function parseHostList(text: string): readonly string[] {
  const lines = text.split(/[\r\n]+/).map((line) => line.replace(/#.*$/, '').replace(/^\s*(?:[-*•]|\d+[.)])\s+/, ''));
  const entries = lines.flatMap((line) => {
    const parts = line
      .split(/[,;、，；]/)
      .map((part) => part.trim())
      .filter((part) => part !== '');
    return parts.every((part) => PLAIN_ADDRESS_PATTERN.test(part)) ? parts : [line.replace(/[,;]+\s*$/, '').trim()];
  });
  return [...new Set(entries.filter((line) => line !== ''))];
}

/** Accepts a port number, or an empty string for the SSH default. */
export function isValidPort(text: string): boolean {
  return text === '' || (/^\d{1,5}$/.test(text) && Number(text) >= 1 && Number(text) <= 65_535);
}

/**
 * Returns the display name: the entered name, otherwise the entered host. Returns an empty string for an IP address,
 * so that the host's own name is used.
 */
export function displayNameFromForm({ name, host }: Pick<AddressForm, 'name' | 'host'>): string {
  if (name !== undefined) return name;
  const input = host.trim();
  return /^[\d.]+$|[:,;，；、\s]/.test(input) ? '' : input;
}

export const EMPTY_FORM: AddressForm = { host: '', name: undefined, user: '', port: '', key: '' };

/** A private key that the user has chosen in a browser. */
export interface KeyFile {
  readonly name: string;
  readonly text: string;
}

/** Returns the request with the key's contents, since the backend cannot read the file. */
export function withKeyFile(request: AddHostRequest, key: KeyFile | undefined): AddHostRequest {
  if (!key || request.address.kind !== 'ssh') return request;

  // The backend refuses a name that looks like a path.
  const name = key.name.replaceAll(/[/~]/g, '_');
  return { ...request, address: { ...request.address, identity_file: name }, answers: withSecret(request.answers, `identity:${name}`, key.text) };
}

export const NO_CREDENTIALS: LoginCredentials = { accepted_fingerprints: [], secrets: {} };

/** Returns the credentials with a secret added for `subject`, which is a login or the path of a key file. */
export function withSecret(credentials: LoginCredentials, subject: string, secret: string): LoginCredentials {
  return { ...credentials, secrets: { ...credentials.secrets, [subject]: secret } };
}

export function formFromAddress({ host, user, port, identity_file }: Extract<HostAddress, { kind: 'ssh' }>): AddressForm {
  return { host, name: undefined, user: user ?? '', port: port === null ? '' : String(port), key: identity_file ?? '' };
}

/** Builds the initial request, without credentials. Returns undefined if the form is incomplete or invalid. */
export function requestFromForm(input: AddressForm): AddHostRequest | undefined {
  const form = splitAddress(input);
  const host = form.host.trim();
  if (host === '' || !isValidPort(form.port)) return undefined;
  return {
    address: {
      kind: 'ssh',
      host,
      user: form.user.trim() === '' ? null : form.user.trim(),
      port: form.port === '' ? null : Number(form.port),
      identity_file: form.key.trim() === '' ? null : form.key.trim(),
    },
    name: displayNameFromForm(form).trim() === '' ? null : displayNameFromForm(form).trim(),
    answers: NO_CREDENTIALS,
  };
}
