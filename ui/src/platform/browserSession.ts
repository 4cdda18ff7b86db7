// Signing a browser in to `millpond serve`, and out again.

import type { CommandError, SessionGrant } from '../api/generated/contract';

/**
 * Web storage is separate for each port, unlike cookies, so a guest's port forward on the same host cannot read it. A
 * user's session is in session storage, so that on a shared computer it ends with its tab. That of a login link is in
 * local storage, because the link works only once.
 */
const SESSION_KEY = 'millpond.session';
const USER_SESSION_KEY = 'millpond.user-session';
/** Carries the reason why a session ended across the reload that shows the sign-in page. */
const FAILURE_KEY = 'millpond.sign-in-failure';

const SIGN_OUT_TIMEOUT_MS = 3_000;

const FAILURES = ['no_session', 'invalid_link', 'unknown_key', 'expired', 'throttled', 'pool_unreachable', 'unreachable', 'insecure'] as const;

/** Why the browser has no session. */
export type SignInFailure = (typeof FAILURES)[number];

/** The state of a browser without a session. */
export interface SignedOut {
  readonly failure: SignInFailure;
  /** The key of the personal link that failed. It is no longer in the address, so a reload would not try it again. */
  readonly key?: string;
}

/** Redeems the personal link or login link in the address, if there is one, and returns the browser's session. */
export async function signIn(): Promise<SessionGrant | SignedOut> {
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
  const redeemed = code === null ? 'no_session' : await requestSession({ code });
  if (typeof redeemed !== 'string') localStorage.setItem(SESSION_KEY, redeemed.token);
  return storedSession() ?? { failure: typeof redeemed === 'string' ? redeemed : 'no_session' };
}

/** Starts a user's session in this tab. `input` is an access key or a whole personal link. */
export async function signInWithKey(input: string): Promise<SignInFailure | undefined> {
  // An input method may produce full-width characters, and a tablet's keyboard dashes.
  const text = input.normalize('NFKC').replace(/\p{Dash}/gu, '-');
  const grant = await requestSession({ key: keyInLink(text) ?? text });
  if (typeof grant === 'string') return grant;
  sessionStorage.setItem(USER_SESSION_KEY, JSON.stringify(grant));
  return undefined;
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

async function requestSession(credential: { key: string } | { code: string }): Promise<SessionGrant | SignInFailure> {
  // The server would refuse plain HTTP from another computer, but only after the secret has crossed the network.
  if (!window.isSecureContext) return 'insecure';
  try {
    const response = await fetch('/api/login', { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(credential) });
    return response.ok ? ((await response.json()) as SessionGrant) : ((await rejectionReason(response)) ?? 'unreachable');
  } catch {
    return 'unreachable';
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
  location.reload();
}
