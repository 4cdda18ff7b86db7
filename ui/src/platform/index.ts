import { reloadOnPersonalLink, signIn, type SignedOut } from './browserSession';
import { createHttpPlatform } from './http';
import type { Platform } from './platform';
import { createTauriPlatform } from './tauri';

export type { Restrictions } from '../domain/practiceRestrictions';
export {
  loadSignInOptions,
  signInWithKey,
  signInWithLdap,
  signInWithPasskey,
  signInWithPassword,
  signInWithProvider,
  type Enrollment,
  type SignedOut,
  type SignInFailure,
} from './browserSession';
export { warnBeforeLeaving } from './leaveWarning';
export * from './platform';
export type { PracticeController, PracticeState } from './practice/controller';
export { PracticeError } from './practice/requests';

/**
 * Returns the Tauri platform in the desktop app. In a browser, signs in and returns the HTTP platform, or the session
 * token of a user who can reach only the portal.
 */
export async function connectPlatform(): Promise<Platform | { readonly portalToken: string } | SignedOut> {
  if ('__TAURI_INTERNALS__' in window) return createTauriPlatform();
  reloadOnPersonalLink();
  const session = await signIn();
  if ('failure' in session) return session;
  return session.scope === 'portal' ? { portalToken: session.token } : createHttpPlatform(session.token);
}
