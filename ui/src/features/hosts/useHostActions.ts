// The actions on a host, shared by its page and its row in the table.

import type { PoolHost, PowerAction } from '../../api/generated/contract';
import { needsAgentUpgrade } from '../../domain/agentRevision';
import { createHostNamer } from '../../domain/displayNames';
import { plannedDowntime } from '../../domain/health';
import { canBecomeGateway } from '../../domain/ingress';
import { isOlderVersion } from '../../domain/version';
import type { MessageKey } from '../../i18n/en';
import { useI18n } from '../../i18n/useI18n';
import type { MenuAction } from '../../primitives/MenuButton';
import { useSession } from '../../session';
import { desktopOnlyReason } from '../../session/desktopOnly';
import { showCommandError } from '../../session/instances';

const POWER_ACTIONS: readonly PowerAction[] = ['restart', 'sleep', 'off'];

type Blocker = MessageKey | undefined;

function connectionBlocker({ link }: PoolHost): Blocker {
  return link.state === 'connected' ? undefined : 'blocked.link';
}

function powerBlocker(host: PoolHost): Blocker {
  if (host.address.kind === 'local') return 'host.blocked.power.local';
  if (host.link.state !== 'connected' || !host.host) return 'blocked.link';
  return host.host.privileged ? undefined : 'host.blocked.power.unprivileged';
}

function wakeBlocker(host: PoolHost): Blocker {
  if (plannedDowntime(host) === 'restarts') return 'host.blocked.rebooting';
  if (host.link.state !== 'unreachable') return 'host.blocked.awake';
  return (host.host?.wakes_on ?? []).length > 0 ? undefined : 'power.no_wake';
}

function removalBlocker(host: PoolHost): Blocker {
  if (host.address.kind === 'local') return 'host.remove.local';
  return plannedDowntime(host) === 'restarts' ? 'host.blocked.rebooting' : undefined;
}

function upgradeBlocker(host: PoolHost, appVersion: string): Blocker {
  if (host.address.kind === 'local') return 'host.blocked.upgrade.local';
  // The web console has a login of its own, and takes a package of any version.
  if (host.address.kind === 'member' || needsAgentUpgrade(host)) return undefined;
  if (host.link.state !== 'connected' || !host.host) return 'blocked.link';
  return isOlderVersion(host.host.agent_version, appVersion) ? undefined : 'host.blocked.upgrade.current';
}

/** Each action is disabled with a reason if the host's state does not allow it. */
export function useHostActions(host: PoolHost) {
  const session = useSession();
  const i18n = useI18n();
  const isGatewayCandidate = session.pool(({ pool }) => canBecomeGateway(pool, host));
  const { navigate, openDialog } = session.view.getState();
  const { id } = host;
  const action = (label: MessageKey, blocker: Blocker, run: () => void): MenuAction => ({
    label: i18n.t(label),
    disabledReason: blocker && i18n.t(blocker),
    run,
  });
  const onDesktop = (kind: 'gateway' | 'uninstall', menuAction: MenuAction): MenuAction => ({
    ...menuAction,
    disabledReason: desktopOnlyReason(session, i18n, kind) ?? menuAction.disabledReason,
  });
  const sendWakePacket = async () => {
    try {
      await session.platform.call('host_wake', { machine: id });
      session.toasts.getState().show({ kind: 'said', message: { key: 'power.woken', values: { host: createHostNamer(i18n).title(host) } } });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  const shell = action('host.shell.open', host.address.kind === 'ssh' ? connectionBlocker(host) : `host.blocked.shell.${host.address.kind}`, () =>
    navigate({ page: 'host', id, tab: 'shell' }),
  );
  const wake = action('power.wake', wakeBlocker(host), () => void sendWakePacket());
  // A host that was refused has no session to upgrade it over, so the dialog logs in again.
  const login = needsAgentUpgrade(host) && host.address.kind === 'ssh' && { again: host.address };
  const upgrade = action('host.upgrade', upgradeBlocker(host, session.version), () => openDialog({ kind: 'add_host', upgrade: id, ...login }));
  const power = [
    ...POWER_ACTIONS.map((kind) => action(`power.${kind}`, powerBlocker(host), () => openDialog({ kind: 'power', host: id, action: kind }))),
    wake,
  ];
  const gatewayBlocker = host.host?.door ? 'host.blocked.gateway' : undefined;
  const failure = action(
    host.link.state === 'connected' ? 'plan.failure.ask' : 'plan.recover.ask',
    gatewayBlocker,
    () => void session.plans.generate({ ask: 'failure', machine: id }),
  );
  const witnessCommand = host.host?.witness ? 'disable_witness' : 'enable_witness';
  const agentActions: readonly MenuAction[] = [
    action('storages.add', gatewayBlocker ?? connectionBlocker(host), () => openDialog({ kind: 'add_storage', host: id })),
    action('host.backups.open', undefined, () => navigate({ page: 'backups' })),
    action('audit.open', undefined, () => navigate({ page: 'tasks', tab: 'audit', subject: id })),
    onDesktop(
      'gateway',
      action('ingress.enable', gatewayBlocker ?? (isGatewayCandidate ? undefined : 'ingress.requirements'), () =>
        openDialog({ kind: 'enable_ingress', host: id }),
      ),
    ),
    action(
      `host.${witnessCommand}`,
      gatewayBlocker ?? connectionBlocker(host),
      () => void session.platform.call(witnessCommand, { host: id }).catch((thrown: unknown) => showCommandError(session.toasts, thrown)),
    ),
    upgrade,
    { ...action('replace.open', gatewayBlocker, () => openDialog({ kind: 'replace_host', host: id })), separated: true },
    { ...action('host.remove', removalBlocker(host), () => openDialog({ kind: 'remove_host', host: id })), isDanger: true },
    {
      ...onDesktop(
        'uninstall',
        action('uninstall.open', removalBlocker(host) ?? connectionBlocker(host), () => openDialog({ kind: 'uninstall', host: id })),
      ),
      isDanger: true,
    },
  ];
  return { shell, wake, upgrade, power, more: [failure, ...(session.supports('host_agents') ? agentActions : [])] };
}
