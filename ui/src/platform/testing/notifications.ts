// Scripted notification settings.

import type { MailServer, NotificationSettings, PoolNotificationTarget, SetPoolNotificationTarget } from '../../api/generated/contract';

export class ScriptedNotificationSettings {
  readonly targets = new Map<string, PoolNotificationTarget>();
  mailServer: MailServer | undefined;
  heartbeatUrl: string | undefined;

  read(): NotificationSettings {
    return {
      targets: [...this.targets.values()],
      ...(this.mailServer && { mail_server: { ...this.mailServer, password: '' } }),
      ...(this.heartbeatUrl !== undefined && { heartbeat_url: this.heartbeatUrl }),
    };
  }

  setTarget(id: string, { address = this.targets.get(id)?.address ?? '', min_severity: severity }: SetPoolNotificationTarget): null {
    this.targets.set(id, { id, address, min_severity: severity });
    return null;
  }
}
