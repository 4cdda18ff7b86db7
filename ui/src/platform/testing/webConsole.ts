// A scripted web console and the pool's certificates.

import type { CertificateStatus, SetCertificate, WebConsoleSettings, WebConsoleStatus } from '../../api/generated/contract';

export class ScriptedWebConsole {
  settings: WebConsoleSettings | null = null;
  readonly certificates = new Map<string, CertificateStatus>();

  status(): WebConsoleStatus {
    const { settings } = this;
    const urls = settings ? [`https://${settings.domain ?? '192.168.1.10'}:${String(settings.port)}`] : [];
    return { settings, urls, fingerprint: null, is_running: settings !== null, problem: null };
  }

  setCertificate(id: string, { acme }: SetCertificate): null {
    this.certificates.set(id, { id, name: id, acme: acme ?? null, expires_at: '2099-01-01T12:00:00Z', is_pending: false, problem: null });
    return null;
  }
}
