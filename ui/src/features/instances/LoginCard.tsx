import type { Instance, PoolHost } from '../../api/generated/contract';
import { ownsDnsName, lanSshCommand, canAppLogIn, sshCommand } from '../../domain/sshLogin';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Checkbox } from '../../primitives/Field';
import { Card } from '../../primitives/Page';
import { Actions, Disclosure, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { desktopOnlyReason } from '../../session/desktopOnly';
import { showCommandError } from '../../session/instances';
import { ConsolePassword } from './ConsolePassword';
import { UnverifiedUserNote } from './UnverifiedUserNote';

/** Shows the SSH commands and the console password. */
export function LoginCard({ host, instance }: { host: PoolHost; instance: Instance }) {
  const session = useSession();
  const i18n = useI18n();
  if (instance.spec.hardware?.windows_setup) {
    return (
      <Card title={i18n.t('login.title')} padded>
        <Actions>
          <ConsolePassword host={host} instance={instance} />
        </Actions>
      </Card>
    );
  }
  if (!instance.spec.first_boot) return null;
  if (instance.rehearsal) {
    return (
      <Card title={i18n.t('login.title')} padded>
        <p>{i18n.t('rehearsal.login')}</p>
        <Actions>
          <ConsolePassword host={host} instance={instance} />
        </Actions>
      </Card>
    );
  }

  const command = sshCommand(host, instance);
  return (
    <Card title={i18n.t('login.title')} padded>
      <UnverifiedUserNote instance={instance} />
      {command === undefined ? (
        <p>{i18n.t(instance.state === 'running' ? 'login.no_port' : 'login.off')}</p>
      ) : (
        <>
          <SshCommands host={host} command={command} lanCommand={lanSshCommand(host, instance)} />
          <SshByNameOption instance={instance} />
        </>
      )}
      <Actions>
        <ConsolePassword host={host} instance={instance} />
        {command !== undefined && canAppLogIn(instance) && (
          <Button
            disabledReason={desktopOnlyReason(session, i18n, 'send_file')}
            onClick={() => session.view.getState().openDialog({ kind: 'send_file', id: instance.id })}
          >
            {i18n.t('file.open')}
          </Button>
        )}
      </Actions>
    </Card>
  );
}

/**
 * Shows the direct LAN command first, if any. This computer may be outside the LAN, so the jump host command stays
 * available.
 */
function SshCommands({ host, command, lanCommand }: { host: PoolHost; command: string; lanCommand: string | undefined }) {
  const i18n = useI18n();
  const copyLabels = [i18n.t('login.copy'), i18n.t('login.copied')] as const;
  const defaultCommand = (
    <>
      <CopyableCode label={i18n.t('login.ssh')} text={command} copyLabels={copyLabels} />
      {host.address.kind === 'ssh' && <p>{i18n.t('login.through', { host: host.name })}</p>}
    </>
  );
  if (lanCommand === undefined) return defaultCommand;
  return (
    <>
      <CopyableCode label={i18n.t('login.ssh.lan')} text={lanCommand} copyLabels={copyLabels} />
      <Disclosure title={i18n.t('login.outside')}>
        <Stack>{defaultCommand}</Stack>
      </Disclosure>
    </>
  );
}

/** Opt-in for `ssh <name>`, which works through a file included from the user's SSH configuration. */
function SshByNameOption({ instance }: { instance: Instance }) {
  const session = useSession();
  const i18n = useI18n();
  const isEnabled = session.settings.store((state) => state.settings.ssh_names);
  const ownsName = session.pool((state) => ownsDnsName(state.pool, instance));
  if (!ownsName) return null;
  const { name } = instance.spec;
  const setEnabled = async (enabled: boolean) => {
    try {
      await session.settings.update({ ssh_names: enabled });
    } catch (thrown) {
      session.settings.store.setState(({ settings }) => ({ settings: { ...settings, ssh_names: isEnabled } }));
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <>
      <Checkbox label={i18n.t('login.by_name.on')} hint={i18n.t('login.by_name.on.hint')} checked={isEnabled} onCheck={(enabled) => void setEnabled(enabled)} />
      {isEnabled && <CopyableCode label={i18n.t('login.by_name')} text={`ssh ${name}`} copyLabels={[i18n.t('login.copy'), i18n.t('login.copied')]} />}
    </>
  );
}
