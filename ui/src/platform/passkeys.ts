// The browser's half of WebAuthn. Both functions reject if the user cancels, or if the browser has no passkeys.

import type { Challenge } from '../api/generated/contract';

export function createPasskey({ request }: Challenge): Promise<Credential | null> {
  const publicKey = request as PublicKeyCredentialCreationOptionsJSON;
  return navigator.credentials.create({ publicKey: PublicKeyCredential.parseCreationOptionsFromJSON(publicKey) });
}

export function signWithPasskey({ request }: Challenge): Promise<Credential | null> {
  const publicKey = request as PublicKeyCredentialRequestOptionsJSON;
  return navigator.credentials.get({ publicKey: PublicKeyCredential.parseRequestOptionsFromJSON(publicKey) });
}
