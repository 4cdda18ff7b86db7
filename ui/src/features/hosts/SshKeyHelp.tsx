import type { ApiError } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { CopyableCode } from '../../primitives/CopyableCode';
import { useSession } from '../../session';

/** Generates an SSH key if there is none, and prints the public key. */
const KEYGEN_COMMANDS = `[ -e ~/.ssh/id_ed25519 ] || ssh-keygen -t ed25519
cat ~/.ssh/id_ed25519.pub`;

/**
 * After an authentication failure, shows the commands that generate an SSH key, because the host may accept only
 * keys.
 */
export function SshKeyHelp({ error }: { error: ApiError }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const copyLabels = [i18n.t('commands.copy'), i18n.t('commands.copied')] as const;
  if (error.code === 'authentication_failed') {
    if (platform.account) return <p>{i18n.t('add_host.web.key.needed')}</p>;
    return (
      <>
        <p>{i18n.t('add_host.make_key.line')}</p>
        <CopyableCode label={i18n.t('add_host.make_key')} text={KEYGEN_COMMANDS} copyLabels={copyLabels} />
      </>
    );
  }
  return null;
}
