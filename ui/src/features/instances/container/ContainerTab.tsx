// The state, log and shell of an instance that runs a container image.

import { useState, type ReactNode } from 'react';

import type { ContainerState, ContainerStatus } from '../../../api/generated/contract';
import { listPortRows } from '../../../domain/portRows';
import { useI18n } from '../../../i18n/useI18n';
import type { ContainerStream } from '../../../platform/platform';
import { Button } from '../../../primitives/Button';
import { Card, Status, type Tone } from '../../../primitives/Page';
import { Fact, Facts } from '../../../primitives/Panel';
import { useSession } from '../../../session';
import { EditButton } from '../EditButton';
import { OpenPortButton } from '../PortForwards';
import type { InstanceProps } from '../useInstance';
import styles from './Container.module.css';
import { ContainerLog } from './ContainerLog';
import { hasOtherVersion } from './versions';

const TONES: Partial<Record<ContainerState, Tone>> = { booting: 'accent', starting: 'accent', running: 'ok', healthy: 'ok', unhealthy: 'no', restarting: 'no' };

interface ContainerTabProps extends InstanceProps {
  status: ContainerStatus;
  renderTerminal: (stream: ContainerStream, label: string) => ReactNode;
}

export function ContainerTab({ host, instance, status, renderTerminal }: ContainerTabProps) {
  const i18n = useI18n();
  const hosts = useSession().pool(({ pool }) => pool.hosts);
  const [shell, setShell] = useState<ContainerStream>();
  const { id, spec } = instance;
  const state = host.link.state === 'connected' ? status.state : 'unknown';
  const shellTitle = i18n.t('apps.shell.of', { container: spec.name });
  const actions = (
    <>
      {listPortRows({ hosts }, host, instance).map((row) => (
        <OpenPortButton key={`${row.transport} ${row.guest}`} instanceId={id} row={row} label={i18n.t('apps.port.open', { port: String(row.guest) })} />
      ))}
      <Button
        small
        disabledReason={instance.state === 'running' && state !== 'booting' && state !== 'unknown' ? undefined : i18n.t('apps.shell.blocked')}
        onClick={() => setShell(shell ?? { kind: 'container', instance: id, container: spec.name, view: 'instance_shell' })}
      >
        {i18n.t('apps.shell')}
      </Button>
      <EditButton host={host} label={i18n.t('container.edit')} dialog={{ kind: 'edit_container', id }} />
    </>
  );
  return (
    <>
      <Card title={i18n.t('apps.container')} actions={actions} padded>
        <Facts>
          <Fact name={i18n.t('apps.state')} note={status.problem ?? undefined}>
            <Status tone={instance.state === 'failed' ? 'no' : (TONES[state] ?? 'plain')}>{i18n.t(`container.state.${state}`)}</Status>
          </Fact>
          {status.exit_status !== null && <Fact name={i18n.t('container.exit_status')}>{status.exit_status}</Fact>}
          {status.restarts > 0 && <Fact name={i18n.t('container.restarts')}>{status.restarts}</Fact>}
          <Fact name={i18n.t('apps.image')}>
            <code>{spec.image}</code>
          </Fact>
          {status.image_digest !== null && (
            <Fact name={i18n.t('container.digest')} note={hasOtherVersion({ host, instance }) ? i18n.t('container.version.other') : undefined}>
              <code>{status.image_digest}</code>
            </Fact>
          )}
        </Facts>
      </Card>
      {shell && (
        <Card
          title={shellTitle}
          padded
          actions={
            <Button small onClick={() => setShell(undefined)}>
              {i18n.t('dialog.close')}
            </Button>
          }
        >
          <div className={styles.terminal}>{renderTerminal(shell, shellTitle)}</div>
        </Card>
      )}
      <ContainerLog key={instance.started_at} host={host.id} id={id} />
    </>
  );
}
