import type { PoolHost } from '../../api/generated/contract';
import { createHostNamer } from '../../domain/displayNames';
import { canControlPower } from '../../domain/health';
import type { I18n } from '../../i18n/useI18n';
import type { Session } from '../../session';
import { titled, type Command } from './command';

/** What can currently be done with each host. */
export function listHostActions(session: Session, i18n: I18n): Command[] {
  return [...session.pool.getState().pool.hosts.values()].flatMap((host) => actionsOf(session, i18n, host));
}

function actionsOf({ view, plans }: Session, i18n: I18n, host: PoolHost): Command[] {
  const { navigate, openDialog } = view.getState();
  const { id } = host;
  const values = { host: createHostNamer(i18n).within(host) };
  const failure: Command = {
    ...titled(i18n, 'palette.failure', undefined, values),
    icon: 'shield',
    run: () => void plans.generate({ ask: 'failure', machine: id }),
  };
  const replace: Command = {
    ...titled(i18n, 'palette.replace', undefined, values),
    icon: 'migrate',
    needs: 'host_agents',
    run: () => openDialog({ kind: 'replace_host', host: id }),
  };
  if (host.link.state !== 'connected') return [failure, replace];
  const powerActions = canControlPower(host) ? (['restart', 'sleep', 'off'] as const) : [];
  const shell: Command = {
    ...titled(i18n, 'palette.host.shell', 'palette.also.host.shell', values),
    icon: 'terminal',
    needs: 'host_agents',
    run: () => navigate({ page: 'host', id, tab: 'shell' }),
  };
  return [
    { ...titled(i18n, 'palette.drain', 'palette.also.drain', values), icon: 'migrate', run: () => openDialog({ kind: 'enter_maintenance', host: id }) },
    {
      ...titled(i18n, 'palette.host.logs', 'palette.also.host.logs', values),
      icon: 'list',
      needs: 'host_agents',
      run: () => navigate({ page: 'host', id, tab: 'logs' }),
    },
    ...(host.address.kind === 'member' ? [] : [shell]),
    {
      ...titled(i18n, 'palette.add_storage', 'palette.also.add_storage', values),
      icon: 'disk',
      needs: 'storage',
      run: () => openDialog({ kind: 'add_storage', host: id }),
    },
    failure,
    replace,
    ...powerActions.map((action): Command => ({
      ...titled(i18n, `palette.power.${action}`, `palette.also.${action}`, values),
      icon: 'power',
      needs: 'host_agents',
      run: () => openDialog({ kind: 'power', host: id, action }),
    })),
  ];
}
