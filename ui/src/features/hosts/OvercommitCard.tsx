import type { PoolHost } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';

/** The state of a host's page sharing and thin provisioning. */
export function OvercommitCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const settings = host.host?.overcommit;
  if (!settings || host.link.state !== 'connected') return null;
  const count = Object.keys(settings.thin).length;
  const configure = (
    <Button small onClick={() => session.view.getState().openDialog({ kind: 'overcommit', host: host.id })}>
      {i18n.t('overcommit.open')}
    </Button>
  );
  return (
    <Card title={i18n.t('overcommit.title')} actions={configure}>
      <Items>
        <Item icon="memory" title={i18n.t('overcommit.sharing')}>
          {settings.page_sharing ? i18n.t('overcommit.sharing.saves', { size: host.usage?.memory_shared_mib ?? 0 }) : i18n.t('elastic.off')}
        </Item>
        <Item icon="disk" title={i18n.t('overcommit.thin')}>
          {count > 0 ? i18n.t('overcommit.thin.count', { count }) : i18n.t('elastic.off')}
        </Item>
      </Items>
    </Card>
  );
}
