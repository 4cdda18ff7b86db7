// The Shell and Logs tabs of a host, which explain themselves if the host cannot provide them.

import type { ReactNode } from 'react';

import type { PoolHost } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Card, EmptyState } from '../../primitives/Page';
import { HostLog } from './HostLog';

/** `children` is the terminal, which another feature owns. */
export function HostShellTab({ host, children }: { host: PoolHost; children: ReactNode }) {
  const i18n = useI18n();
  if (host.address.kind === 'ssh') return children;
  return (
    <Card>
      <EmptyState icon="terminal" title={i18n.t('host.shell.none')}>
        {i18n.t(`host.blocked.shell.${host.address.kind}`)}
      </EmptyState>
    </Card>
  );
}

export function HostLogsTab({ host }: { host: PoolHost }) {
  const i18n = useI18n();
  const connectedSince = host.link.state === 'connected' ? host.link.since : undefined;
  if (!host.host) {
    return (
      <Card>
        <EmptyState icon="list" title={i18n.t('host.logs.none')}>
          {i18n.t('blocked.link')}
        </EmptyState>
      </Card>
    );
  }
  return (
    <Card fill title={i18n.t('log.title')}>
      <HostLog hostId={host.id} connectedSince={connectedSince} />
    </Card>
  );
}
