import type { SetPoolAutomation } from '../../api/generated/contract';
import { joinStateOf } from '../../domain/clusterNetwork';
import { poolAutomationOf } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Dialog } from '../../primitives/Dialog';
import { Checkbox } from '../../primitives/Field';
import { Actions, Notice, Stack } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';

/** Turns automatic rebalancing and power saving on or off. Each change applies immediately. */
export function AutomationDialog() {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const pool = session.pool((state) => state.pool);
  const hasClusterNetwork = [...pool.hosts.values()].filter((host) => joinStateOf(host) === 'linked').length > 1;
  const automation = poolAutomationOf(pool);
  const setAutomation = async (change: Pick<SetPoolAutomation, 'balance' | 'save_power'>) => {
    try {
      await session.platform.call('automation_set', { change });
      const isEnabled = change.balance ?? change.save_power ?? false;
      session.toasts.getState().show({ kind: 'said', message: { key: isEnabled ? 'plan.auto_balance.on' : 'plan.auto_balance.off' } });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  const joinClusterNetwork = () => session.view.getState().openDialog({ kind: 'join_cluster_network', from: { kind: 'automation' } });
  return (
    <Dialog sheet title={i18n.t('plan.automation')} subtitle={i18n.t('plan.automation.line')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      {hasClusterNetwork ? (
        <Stack>
          <Checkbox
            label={i18n.t('plan.auto_balance')}
            hint={i18n.t('plan.auto_balance.hint')}
            checked={automation?.balance ?? false}
            onCheck={(balance) => void setAutomation({ balance })}
          />
          <Checkbox
            label={i18n.t('plan.auto_suspend')}
            hint={i18n.t('plan.auto_suspend.hint')}
            checked={automation?.save_power ?? false}
            onCheck={(save_power) => void setAutomation({ save_power })}
          />
        </Stack>
      ) : (
        <Stack>
          <Notice tone="warn">{i18n.t('plan.automation.no_cluster_network')}</Notice>
          <Actions>
            <Button onClick={joinClusterNetwork}>{i18n.t('cluster_network.join')}</Button>
          </Actions>
        </Stack>
      )}
    </Dialog>
  );
}
