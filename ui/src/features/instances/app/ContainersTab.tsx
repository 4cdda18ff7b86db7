// An app's containers, with their ports, logs and shells.

import { useEffect, useState, type ReactNode } from 'react';

import type { AppContainer } from '../../../api/generated/contract';
import { DataTable, type Column } from '../../../components/DataTable';
import { formatError } from '../../../domain/errors';
import { listPortRows } from '../../../domain/portRows';
import { useI18n } from '../../../i18n/useI18n';
import type { ContainerStream } from '../../../platform/platform';
import { Button } from '../../../primitives/Button';
import { Card, Status, type Tone } from '../../../primitives/Page';
import { useSession } from '../../../session';
import { useQuery } from '../../../session/useQuery';
import { EditButton } from '../EditButton';
import { OpenPortButton } from '../PortForwards';
import type { InstanceProps } from '../useInstance';
import styles from './App.module.css';
import { DeploymentCard } from './DeploymentCard';

const POLL_INTERVAL_MS = 5_000;

interface ContainersTabProps extends InstanceProps {
  renderTerminal: (stream: ContainerStream, label: string) => ReactNode;
}

export function ContainersTab({ host, instance, renderTerminal }: ContainersTabProps) {
  const i18n = useI18n();
  const hosts = useSession().pool(({ pool }) => pool.hosts);
  const { id, app } = instance;
  const isRunning = host.link.state === 'connected' && instance.state === 'running';
  const { data, error } = useQuery('list_app_containers', app && isRunning ? { host: host.id, id } : undefined, POLL_INTERVAL_MS);
  const [stream, setStream] = useState<ContainerStream>();
  const [terminal, setTerminal] = useState<HTMLElement | null>(null);
  useEffect(() => {
    terminal?.scrollIntoView({ block: 'nearest' });
  }, [terminal]);
  if (!app) return <p>{i18n.t('error.app_failed.not_an_app')}</p>;
  const forwards = listPortRows({ hosts }, host, instance).filter(({ transport }) => transport === 'tcp');
  const titleOf = ({ view, container }: Pick<ContainerStream, 'view' | 'container'>) =>
    i18n.t(view === 'logs' ? 'apps.logs.of' : 'apps.shell.of', { container });
  const columns: readonly Column<AppContainer>[] = [
    { id: 'service', label: i18n.t('apps.container'), width: 150, cell: ({ service }) => <b>{service}</b> },
    { id: 'state', label: i18n.t('apps.state'), width: 200, cell: (container) => <ContainerStatus {...container} /> },
    { id: 'image', label: i18n.t('apps.image'), cell: ({ image }) => <code>{image}</code> },
    {
      id: 'ports',
      label: i18n.t('apps.ports'),
      cell: ({ ports }) => (
        <span className={styles.buttons}>
          {forwards
            .filter(({ guest }) => ports.includes(guest))
            .map((row) => (
              <OpenPortButton key={row.guest} instanceId={id} row={row} label={i18n.t('apps.port.open', { port: String(row.guest) })} />
            ))}
        </span>
      ),
    },
    {
      id: 'actions',
      label: i18n.t('action.menu'),
      hideLabel: true,
      width: 150,
      align: 'end',
      cell: ({ name: container, state }) => (
        <span className={styles.buttons}>
          {(['logs', 'shell'] as const).map((view) => (
            <Button
              key={view}
              small
              aria-label={titleOf({ view, container })}
              disabledReason={view === 'shell' && state !== 'running' ? i18n.t('apps.shell.blocked') : undefined}
              onClick={() => setStream({ kind: 'container', instance: id, container, view })}
            >
              {i18n.t(`apps.${view}`)}
            </Button>
          ))}
        </span>
      ),
    },
  ];
  const explainEmpty = () => {
    if (app.is_deploying) return i18n.t('apps.containers.deploying');
    if (!isRunning) return i18n.t('apps.containers.off');
    return error ? formatError(error, i18n) : i18n.t(data ? 'apps.containers.none' : 'dialog.working');
  };
  return (
    <>
      <Card title={i18n.t('apps.containers')} actions={<EditButton host={host} label={i18n.t('apps.edit')} dialog={{ kind: 'edit_app', id }} />}>
        {/* After an error, the last listing would show containers as healthy that may not be. */}
        <DataTable label={i18n.t('apps.containers')} rows={error ? [] : (data ?? [])} rowId={({ name }) => name} columns={columns} empty={explainEmpty()} />
      </Card>
      {stream && (
        <Card
          key={titleOf(stream)}
          title={titleOf(stream)}
          padded
          actions={
            <Button small onClick={() => setStream(undefined)}>
              {i18n.t('dialog.close')}
            </Button>
          }
        >
          <div className={styles.terminal} ref={setTerminal}>
            {renderTerminal(stream, titleOf(stream))}
          </div>
        </Card>
      )}
      <DeploymentCard host={host} instance={instance} app={app} />
    </>
  );
}

const TONES = new Map<string, Tone>([
  ['running', 'ok'],
  ['healthy', 'ok'],
  ['starting', 'accent'],
  ['finished', 'plain'],
]);

function ContainerStatus({ state, health, exit_code: status }: AppContainer) {
  const i18n = useI18n();
  const hasFinished = state === 'exited' && status === 0;
  const shown = hasFinished ? 'finished' : ((state === 'running' ? health : null) ?? state);
  return <Status tone={TONES.get(shown) ?? 'no'}>{i18n.find(`apps.state.${shown}`, { status }) ?? shown}</Status>;
}
