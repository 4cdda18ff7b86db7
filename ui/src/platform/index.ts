import { signIn, type SignInFailure } from './browserSession';
import { createHttpPlatform } from './http';
import type { Platform } from './platform';
import { createTauriPlatform } from './tauri';

export type { SignInFailure };
export type { Restrictions } from '../domain/practiceRestrictions';
export * from './platform';
export type { PracticeController, PracticeState } from './practice/controller';
export { PracticeError } from './practice/requests';

/** Returns the Tauri platform in the desktop app. In a browser, signs in and returns the HTTP platform. */
export async function connectPlatform(): Promise<Platform | SignInFailure> {
  if ('__TAURI_INTERNALS__' in window) return createTauriPlatform();
  const session = await signIn();
  return typeof session === 'string' ? session : createHttpPlatform(session.token);
}
