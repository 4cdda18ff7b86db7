// A real OpenID Connect provider. Any password works, and a user's only group is what follows the `@` in their login.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';

import Provider from 'oidc-provider';

/** Writes a certificate and its key into one file, and returns its path. */
export function createCertificate(dir: string): string {
  const path = join(dir, 'localhost.pem');
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost';
  const extensions = '-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE';
  execFileSync('openssl', [...`${request} ${extensions}`.split(' '), '-keyout', path, '-out', path], { stdio: 'pipe' });
  return path;
}

export async function startIdentityProvider(certificate: string, redirectUri: string) {
  const server = createServer({ key: readFileSync(certificate), cert: readFileSync(certificate) }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const issuer = `https://127.0.0.1:${String((server.address() as AddressInfo).port)}`;
  const client = { client_id: 'millpond', client_secret: 'a+secret/with=symbols' };
  const provider = new Provider(issuer, {
    clients: [{ ...client, redirect_uris: [redirectUri] }],
    claims: { profile: ['preferred_username'], groups: ['groups'] },
    findAccount: (_, login) => ({ accountId: login, claims: () => ({ sub: login, preferred_username: login, groups: login.split('@').slice(1) }) }),
  });
  const handle = provider.callback();
  server.on('request', (request, response) => void handle(request, response));
  return { settings: { issuer, ...client }, stop: () => server.close().closeAllConnections() };
}
