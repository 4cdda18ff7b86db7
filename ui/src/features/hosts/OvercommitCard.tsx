import type { PoolHost } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, Item, Items } from '../../primitives/Page';
import { useSession } from '../../session';

/** The state of a host's memory limit, page sharing and thin provisioning. */
export function OvercommitCard({ host }: { host: PoolHost }) {
  const session = useSession();
  const i18n = useI18n();
  const { host: info } = host;
  const settings = info?.overcommit;
  if (!settings || host.link.state !== 'connected') return null;
  const count = Object.keys(settings.thin).length;
  const configure = (
    <Button small onClick={() => session.view.getState().openDialog({ kind: 'overcommit', host: host.id })}>
      {i18n.t('overcommit.open')}
    </Button>
  );
  const setLimit = (
    <Button small onClick={() => session.view.getState().openDialog({ kind: 'memory_limit', host: host.id })}>
      {i18n.t('memory_limit.open')}
    </Button>
  );

  return (
    <Card title={i18n.t('overcommit.title')} actions={configure}>
      <Items>
        <Item icon="memory" title={i18n.t('memory_limit.title')} trailing={setLimit}>
          {i18n.t('memory_limit.summary', { offered: info.memory_offered_mib, total: info.memory_total_mib })}
        </Item>
        <Item icon="copy" title={i18n.t('overcommit.sharing')}>
          {settings.page_sharing ? i18n.t('overcommit.sharing.saves', { size: host.usage?.memory_shared_mib ?? 0 }) : i18n.t('elastic.off')}
        </Item>
        <Item icon="disk" title={i18n.t('overcommit.thin')}>
          {count > 0 ? i18n.t('overcommit.thin.count', { count }) : i18n.t('elastic.off')}
        </Item>
      </Items>
    </Card>
  );
}
