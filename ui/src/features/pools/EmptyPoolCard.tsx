import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState } from '../../primitives/Page';
import { useSession } from '../../session';

/** Takes the place of the map in a new pool, which has no hosts. */
export function EmptyPoolCard() {
  const session = useSession();
  const i18n = useI18n();
  const addHost = (
    <Button kind="primary" icon="plus" onClick={() => session.view.getState().openDialog({ kind: 'add_host' })}>
      {i18n.t('pools.empty.add')}
    </Button>
  );
  return (
    <Card>
      <EmptyState icon="host" title={i18n.t('pools.empty')} actions={addHost}>
        {i18n.t('pools.empty.line')}
      </EmptyState>
    </Card>
  );
}
