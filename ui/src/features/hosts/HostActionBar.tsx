import type { ReactNode } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { IfSupported } from '../../components/IfSupported';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { MenuButton } from '../../primitives/MenuButton';
import { useHostActions } from './useHostActions';

/** The buttons in a host page's heading. `children` are buttons owned by other features. */
export function HostActionBar({ host, children }: { host: PoolHost; children?: ReactNode }) {
  const i18n = useI18n();
  const { shell, power, more } = useHostActions(host);
  return (
    <>
      <IfSupported feature="host_agents">
        <Button icon="terminal" disabledReason={shell.disabledReason} onClick={shell.run}>
          {shell.label}
        </Button>
      </IfSupported>
      {children}
      <IfSupported feature="host_agents">
        <MenuButton icon="power" label={i18n.t('power.title')} actions={power} />
      </IfSupported>
      <MenuButton label={i18n.t('host.more')} actions={more} />
    </>
  );
}
