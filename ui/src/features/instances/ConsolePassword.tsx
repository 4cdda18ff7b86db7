import { useState, type ReactNode } from 'react';

import type { ConsoleLogin, Instance, PoolHost } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';

/** Reveals an instance's console user and password on request, together with `caveat`. */
export function ConsolePassword({ host, instance, caveat }: { host: PoolHost; instance: Instance; caveat?: ReactNode }) {
  const session = useSession();
  const i18n = useI18n();
  const [login, setLogin] = useState<ConsoleLogin | null | undefined>(undefined);
  const reveal = async () => {
    try {
      setLogin(await session.platform.call('get_console_login', { host: host.id, id: instance.id }));
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  return login ? (
    <div>
      {i18n.t('login.console.is', { user: login.user })}{' '}
      <CopyableCode inline label={i18n.t('login.console.password')} text={login.password} copyLabels={[i18n.t('login.copy'), i18n.t('login.copied')]} />
      {caveat}
    </div>
  ) : (
    <Button onClick={() => void reveal()}>{i18n.t(login === null ? 'login.console.none' : 'login.console.ask')}</Button>
  );
}
