import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { Checkbox } from '../../primitives/Field';
import type { Session } from '../../session';
import { showCommandError } from '../../session/instances';

/** Checkbox below a password field that authorizes the user's SSH key for future logins. */
export function SshKeyOption({ checked, onCheck }: { checked: boolean; onCheck: (checked: boolean) => void }) {
  const i18n = useI18n();
  return <Checkbox label={i18n.t('host.key.use')} hint={i18n.t('host.key.use.hint')} checked={checked} onCheck={onCheck} />;
}

/**
 * Installs the user's SSH key on a host after a password login. If the login failed, shows no toast, because the host
 * panel reports that.
 */
export async function authorizeKey({ platform, toasts, pool }: Session, hostId: string): Promise<void> {
  try {
    await platform.call('user_key_authorize', { machine: hostId });
  } catch (thrown) {
    const isConnected = pool.getState().pool.hosts.get(hostId)?.link.state === 'connected';
    if (isConnected || !(thrown instanceof CommandRefused)) showCommandError(toasts, thrown);
  }
}
