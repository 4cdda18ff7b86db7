import type { WebSession } from '../../api/generated/contract';
import { formatDateTime } from '../../domain/format';
import { describeUserAgent } from '../../domain/webConsole';
import { useI18n } from '../../i18n/useI18n';
import { Badge } from '../../primitives/Badge';
import { Button } from '../../primitives/Button';
import { Item } from '../../primitives/Page';

/** A browser that is signed in to the web console. Without `onEnd`, it is this one. */
export function SessionItem({ session: { user_name: user, origin, started_at: startedAt }, onEnd }: { session: WebSession; onEnd?: () => void }) {
  const i18n = useI18n();
  const trailing = onEnd ? (
    <Button small onClick={onEnd}>
      {i18n.t('account.session.end')}
    </Button>
  ) : (
    <Badge>{i18n.t('account.session.current')}</Badge>
  );
  return (
    <Item icon="screen" title={`${user} · ${describeUserAgent(origin.user_agent)}`} trailing={trailing}>
      {[i18n.t(`account.method.${origin.method}`), origin.address, formatDateTime(new Date(startedAt), i18n.locale)].join(' · ')}
    </Item>
  );
}
