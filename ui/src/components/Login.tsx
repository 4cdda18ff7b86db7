import { parsePoolUserLogin } from '../domain/audit';
import { useI18n } from '../i18n/useI18n';
import { tooltipProps } from '../primitives/Tooltip';

/** Who made a request. Puts a pool user's name first, so that a narrow column cuts off only how they came in. */
export function Login({ login }: { login: string }) {
  const i18n = useI18n();
  const user = parsePoolUserLogin(login);
  if (!user) return <span {...tooltipProps(login)}>{login}</span>;

  return (
    <span {...tooltipProps(login)}>
      {user.name} <small>{user.via === undefined ? i18n.t('audit.pool_user') : i18n.t('audit.pool_user.via', { login: user.via })}</small>
    </span>
  );
}
