import { IfSupported } from '../../components/IfSupported';
import { ImportVmsButton } from '../../components/ImportVmsButton';
import { NewAppButton } from '../../components/NewAppButton';
import { LostInstancesNotice } from '../../features/backups/LostInstances';
import { InstanceTable } from '../../features/list/InstanceTable';
import { UnreachableInstances } from '../../features/list/UnreachableInstances';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Page } from '../../primitives/Page';
import { useSession } from '../../session';

/** Every instance of the pool in one table. */
export function InstancesPage() {
  const session = useSession();
  const i18n = useI18n();
  return (
    <Page
      title={i18n.t('nav.instances')}
      fill
      actions={
        <>
          <NewAppButton />
          <ImportVmsButton />
          <IfSupported feature="recycle_bin">
            <Button icon="bin" onClick={() => session.view.getState().openDialog({ kind: 'recycle_bin' })}>
              {i18n.t('recycle_bin.title')}
            </Button>
          </IfSupported>
        </>
      }
    >
      <IfSupported feature="backups">
        <LostInstancesNotice />
        <UnreachableInstances />
      </IfSupported>
      <InstanceTable />
    </Page>
  );
}
