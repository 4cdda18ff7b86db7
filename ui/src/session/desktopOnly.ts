import type { Session } from '.';
import type { I18n } from '../i18n/useI18n';

/** What does the same as each action that needs the desktop app's SSH keys or files. */
const EQUIVALENT_COMMANDS = {
  gateway: 'millpondctl pool gateway',
  send_file: 'scp',
  uninstall: 'sudo apt purge millpond-agent',
} as const;

/** Returns why the action is disabled in the web console, which is the only platform with an account. */
export function desktopOnlyReason({ platform }: Pick<Session, 'platform'>, i18n: I18n, action: keyof typeof EQUIVALENT_COMMANDS): string | undefined {
  return platform.account && i18n.t('web_console.desktop_only', { command: EQUIVALENT_COMMANDS[action] });
}
