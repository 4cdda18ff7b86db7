import { formatDateTime } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Item, Items } from '../../primitives/Page';
import { Disclosure } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useQuery } from '../../session/useQuery';

const REFRESH_INTERVAL_MS = 5000;

/** Lists the removed users of single sign-on or the directory who have tried to come back, and admits them again. */
export function RefusedIdentities({ host }: { host: string }) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const { data: refused = [], reload } = useQuery('list_refused_identities', { host }, REFRESH_INTERVAL_MS);
  if (refused.length === 0) return null;

  const admit = (id: string) => void platform.call('admit_identity', { host, id }).then(reload, (thrown: unknown) => showCommandError(toasts, thrown));
  return (
    <Disclosure title={i18n.t('web_console.refused', { count: refused.length })}>
      <p>{i18n.t('web_console.refused.line')}</p>
      <Items>
        {refused.map(({ id, name, display_name: fullName, refused_at: refusedAt }) => (
          <Item
            key={id}
            icon="users"
            title={[name, fullName].filter(Boolean).join(' · ')}
            trailing={
              <Button small onClick={() => admit(id)}>
                {i18n.t('web_console.refused.admit')}
              </Button>
            }
          >
            {formatDateTime(new Date(refusedAt), i18n.locale)}
          </Item>
        ))}
      </Items>
    </Disclosure>
  );
}
