import type { Firewall } from '../../api/generated/contract';
import type { FirewallSubject } from '../../domain/firewall';
import { findInstance } from '../../domain/pool';
import { CommandRefused } from '../../platform';
import type { Session } from '../../session';

/** Replaces the rules `before` with `after`. Fails if someone else has changed them in the meantime. */
export async function saveFirewall(session: Session, subject: FirewallSubject, before: Firewall, after: Firewall): Promise<void> {
  const request = { firewall: after, replaces: before };
  if (subject.kind === 'instance') {
    const host = findInstance(session.pool.getState().pool, subject.id)?.host;
    if (!host)
      throw new CommandRefused({
        error: { code: 'instance_not_found', message: 'the instance no longer exists', details: { id: subject.id } },
        machine: null,
        request_id: '',
      });
    await session.platform.call('set_firewall', { host: host.id, id: subject.id, request });
    return;
  }
  const { unconfirmed_hosts: hosts } = await session.platform.call('group_firewall_set', { group: subject.name, request });
  if (hosts.length > 0) {
    session.toasts.getState().show({ kind: 'refused', title: { key: 'firewall.unconfirmed', values: { hosts: hosts.join(', ') } }, reasons: [] });
  }
}
