// Signing a browser in to the web console or `millpond serve`, and out again.

import type { Challenge, CommandError, SessionGrant, SignInOptions, SignInOutcome, SignInProof } from '../api/generated/contract';
import { reloadWithoutWarning } from './leaveWarning';
import { signWithPasskey } from './passkeys';
import { toCommandRefused } from './platform';

/**
 * Web storage is separate for each port, unlike cookies, so a guest's port forward on the same host cannot read it. A
 * user's session is in session storage, so that on a shared computer it ends with its tab. That of a login link is in
 * local storage, because the link works only once, and so is that of a web console's administrator, who uses several tabs.
 */
const SESSION_KEY = 'millpond.session';
const USER_SESSION_KEY = 'millpond.user-session';
/** Carries the reason why a session ended across the reload that shows the sign-in page. */
const FAILURE_KEY = 'millpond.sign-in-failure';
/** Ties the identity provider's response to the tab that asked for it. */
const CEREMONY_KEY = 'millpond.ceremony';
/** The page that the user had asked for. The identity provider's redirect does not preserve the fragment. */
const RETURN_ROUTE_KEY = 'millpond.return-route';

const CONTENT_TOO_LARGE = 413;

const SIGN_OUT_TIMEOUT_MS = 3_000;

const FAILURES = [
  'no_session',
  'invalid_link',
  'unknown_key',
  'expired',
  'throttled',
  'pool_unreachable',
  'unreachable',
  'insecure',
  'wrong_password',
  'wrong_code',
  'ldap_refused',
  'ldap_unavailable',
  'wrong_passkey',
  'no_passkey',
  'key_retired',
  'ceremony_expired',
  'provider',
  'no_role',
  'removed',
  'too_many_attempts',
] as const;

/** Why the browser has no session. */
export type SignInFailure = (typeof FAILURES)[number];

/** The state of a browser without a session. */
export interface SignedOut {
  readonly failure: SignInFailure;
  /** The key of the personal link that failed. It is no longer in the address, so a reload would not try it again. */
  readonly key?: string;
  /** What went wrong with the identity provider, in English. */
  readonly detail?: string;
}

/** Redeems the personal link or login link in the address, if there is one, and returns the browser's session. */
export async function signIn(): Promise<SessionGrant | SignedOut> {
  const refusal = await returnFromProvider();
  if (refusal) return refusal;
  const fragment = new URLSearchParams(location.hash.slice(1));
  const [key, code] = [fragment.get('key'), fragment.get('login')];
  // The development server's link contains the token itself.
  const permanentToken = new URLSearchParams(location.search).get('token');
  // Keep the secret out of the tab's history and of screenshots.
  if ((key ?? code ?? permanentToken) !== null) {
    history.replaceState(null, '', location.pathname);
    sessionStorage.removeItem(USER_SESSION_KEY);
  }
  const endedBecause = toFailure(sessionStorage.getItem(FAILURE_KEY));
  sessionStorage.removeItem(FAILURE_KEY);
  if (key !== null) {
    // Whoever opens a wrong personal link must not land in someone else's session.
    const failure = await signInWithKey(key);
    if (failure !== undefined) return { failure, key };
  } else if (endedBecause !== undefined && (code ?? permanentToken) === null) {
    return { failure: endedBecause };
  }
  if (permanentToken !== null) localStorage.setItem(SESSION_KEY, permanentToken);
  const redeemed = code === null ? ({ failure: 'no_session' } as const) : await post<SessionGrant>('login', { code });
  if ('failure' in redeemed) return storedSession() ?? redeemed;
  localStorage.setItem(SESSION_KEY, redeemed.token);
  return redeemed;
}

export function isWebConsoleToken(token: string): boolean {
  return token.startsWith('session.');
}

/** Returns the web console's ways to sign in, or undefined if the server is `millpond serve`. */
export async function loadSignInOptions(): Promise<SignInOptions | undefined> {
  const response = await fetch('/api/sign-in').catch(() => undefined);
  return response?.ok ? (response.json().catch(() => undefined) as Promise<SignInOptions | undefined>) : undefined;
}

/** Starts a user's session in this tab. `input` is an access key or a whole personal link. */
export async function signInWithKey(input: string): Promise<SignInFailure | undefined> {
  // An input method may produce full-width characters, and a tablet's keyboard dashes.
  const text = input.normalize('NFKC').replace(/\p{Dash}/gu, '-');
  return (await startSession({ key: keyInLink(text) ?? text }))?.failure;
}

export function signInWithPassword(proof: { name: string; password: string; code: string }): Promise<SignedOut | undefined> {
  return startSession({ ...proof, name: proof.name.normalize('NFKC'), code: proof.code.normalize('NFKC') });
}

/** What the first sign-in of a directory's user shows: a secret for their authenticator app, and then their recovery codes. */
export type Enrollment = Exclude<SignInOutcome, SessionGrant>;

export async function signInWithLdap(proof: Extract<SignInProof, { account: string }>): Promise<SignedOut | Enrollment | undefined> {
  const outcome = await post<SignInOutcome>('login', { ...proof, account: proof.account.normalize('NFKC'), code: proof.code.normalize('NFKC') });
  // The same answer stands for an account that is disabled or has no role.
  if ('failure' in outcome) return outcome.failure === 'wrong_password' ? { failure: 'ldap_refused' } : outcome;
  if ('token' in outcome) {
    keepSession(outcome);
    return undefined;
  }

  if ('grant' in outcome) keepSession(outcome.grant);
  return outcome;
}

export async function signInWithPasskey(): Promise<SignedOut | undefined> {
  const challenge = await post<Challenge>('sign-in/passkey', {});
  if ('failure' in challenge) return challenge;
  try {
    return await startSession({ ceremony: challenge.ceremony, credential: await signWithPasskey(challenge) });
  } catch {
    return { failure: 'no_passkey' };
  }
}

/** Leaves for the identity provider. The browser stays signed out until it returns from there. */
export async function signInWithProvider(): Promise<SignedOut> {
  const challenge = await post<Challenge>('sign-in/oidc', {});
  if ('failure' in challenge) return challenge;
  sessionStorage.setItem(CEREMONY_KEY, challenge.ceremony);
  // Any other fragment could be a secret, or would be redeemed as one on return.
  sessionStorage.setItem(RETURN_ROUTE_KEY, location.hash.startsWith('#/') ? location.hash : '');
  location.assign(challenge.request as string);
  return { failure: 'no_session' };
}

async function returnFromProvider(): Promise<SignedOut | undefined> {
  const query = new URLSearchParams(location.search);
  const [ceremony, state, code] = [sessionStorage.getItem(CEREMONY_KEY), query.get('state'), query.get('code')];
  if (ceremony === null || state === null) return undefined;

  // The route is restored after a failure too, so that the next attempt still leads there.
  history.replaceState(null, '', location.pathname + (sessionStorage.getItem(RETURN_ROUTE_KEY) ?? ''));
  sessionStorage.removeItem(CEREMONY_KEY);
  sessionStorage.removeItem(RETURN_ROUTE_KEY);

  if (code !== null) return startSession({ ceremony, state, code });
  return { failure: 'provider', detail: [query.get('error'), query.get('error_description')].filter(Boolean).join(': ') };
}

async function startSession(proof: SignInProof): Promise<SignedOut | undefined> {
  const grant = await post<SessionGrant>('login', proof);
  if ('failure' in grant) return grant;
  keepSession(grant);
  return undefined;
}

function keepSession(grant: SessionGrant): void {
  if (grant.scope === 'console' && isWebConsoleToken(grant.token)) localStorage.setItem(SESSION_KEY, grant.token);
  else sessionStorage.setItem(USER_SESSION_KEY, JSON.stringify(grant));
}

/** Opening a personal link in a tab that already shows Millpond changes only the fragment. */
export function reloadOnPersonalLink(): void {
  window.addEventListener('hashchange', ({ newURL }) => {
    if (keyInLink(newURL) === null) return;
    // The app may have replaced the fragment with a route by now.
    history.replaceState(null, '', newURL);
    location.reload();
  });
}

function keyInLink(link: string): string | null {
  return new URLSearchParams(link.trim().split('#')[1]).get('key');
}

async function post<Result>(path: string, body: object): Promise<Result | SignedOut> {
  // The server would refuse plain HTTP from another computer, but only after the secret has crossed the network.
  if (!window.isSecureContext) return { failure: 'insecure' };
  try {
    const response = await fetch(`/api/${path}`, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) });
    if (response.ok) return (await response.json()) as Result;
    const { error } = (await response.json()) as CommandError;
    const failure = toFailure(error.details['why']) ?? 'unreachable';
    // The right access key works in spite of the limit, but the right password does not.
    if (failure === 'throttled' && !('key' in body)) return { failure: 'too_many_attempts' };
    return failure === 'provider' ? { failure, detail: error.message } : { failure };
  } catch {
    return { failure: 'unreachable' };
  }
}

function storedSession(): SessionGrant | undefined {
  const [userSession, token] = [sessionStorage.getItem(USER_SESSION_KEY), localStorage.getItem(SESSION_KEY)];
  if (userSession !== null) return JSON.parse(userSession) as SessionGrant;
  return token === null ? undefined : { token, scope: 'console' };
}

async function rejectionReason(response: Response): Promise<SignInFailure | undefined> {
  // A proxy's error page is not JSON.
  const body = (await response.json().catch(() => undefined)) as Partial<CommandError> | undefined;
  return toFailure(body?.error?.details['why']);
}

function toFailure(value: unknown): SignInFailure | undefined {
  return FAILURES.find((failure) => failure === value);
}

/** Sends a request with the session's token. If the session has ended, returns to the sign-in page. */
export async function fetchInSession(
  token: string,
  path: string,
  request: Omit<RequestInit, 'headers'> & { headers?: Record<string, string> },
): Promise<Response> {
  const response = await fetch(path, { ...request, headers: { ...request.headers, authorization: `Bearer ${token}` } });
  // A command whose SSH login fails has the same status, but not this header.
  if (response.status === 401 && response.headers.has('www-authenticate')) forgetSession(token, await rejectionReason(response.clone()));
  return response;
}

/** Opens a WebSocket. It can have no headers, so the token is offered as a subprotocol. */
export function createSocket(token: string, path: string): WebSocket {
  const scheme = location.protocol === 'https:' ? 'wss' : 'ws';
  return new WebSocket(`${scheme}://${location.host}${path}`, ['millpond', `bearer.${token}`]);
}

/**
 * Sends a GET, or with `payload` a POST, and returns the response's body.
 *
 * @throws {CommandRefused} if the request fails.
 */
export async function requestJson<Result>(token: string, path: string, requestId: string, payload?: object): Promise<Result> {
  let body: unknown;
  try {
    const response = await fetchInSession(token, path, {
      headers: { 'content-type': payload instanceof Blob ? 'application/octet-stream' : 'application/json', 'x-request-id': requestId },
      ...(payload && { method: 'POST', body: payload instanceof Blob ? payload : JSON.stringify(payload) }),
    });
    const isTooLarge = response.status === CONTENT_TOO_LARGE;
    body = await response.json().catch((thrown: unknown) => {
      // Millpond's own refusals are JSON, so this one is a reverse proxy's.
      if (isTooLarge) return proxyLimitError(requestId);
      throw thrown;
    });
    if (response.ok) return body as Result;
  } catch (thrown) {
    throw toCommandRefused(thrown, requestId);
  }
  throw toCommandRefused(body, requestId);
}

function proxyLimitError(requestId: string): CommandError {
  return { error: { code: 'body_too_large', message: 'HTTP status 413', details: { why: 'proxy' } }, machine: null, request_id: requestId };
}

/** Ends the session on the server and returns to the sign-in page. The browser forgets it even if the server is down. */
export async function signOut(token: string, path: string): Promise<void> {
  const request = fetch(path, { method: 'POST', headers: { authorization: `Bearer ${token}` }, signal: AbortSignal.timeout(SIGN_OUT_TIMEOUT_MS) });
  await request.catch(() => undefined);
  forgetSession(token, undefined);
}

function forgetSession(token: string, reason: SignInFailure | undefined): void {
  if (sessionStorage.getItem(USER_SESSION_KEY) !== null) {
    sessionStorage.removeItem(USER_SESSION_KEY);
    sessionStorage.setItem(FAILURE_KEY, reason ?? 'no_session');
  }
  // Another tab may have signed in since.
  if (localStorage.getItem(SESSION_KEY) === token) localStorage.removeItem(SESSION_KEY);
  reloadWithoutWarning();
}
