import { useState } from 'react';

import type { RepositoryDamage } from '../../api/generated/contract';
import { formatDateTime } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Item } from '../../primitives/Page';
import { useBackupAction } from './useBackupAction';

/** Maximum number of damaged backups listed by name. */
const LISTED_BACKUPS_MAX = 5;

interface DamageItemProps {
  hostId: string;
  hostName: string;
  damage: RepositoryDamage;
  isChecking: boolean;
}

/** Describes the damage that a repository check found, and offers to remove the backups that cannot be restored. */
export function DamageItem({ hostId, hostName, damage, isChecking }: DamageItemProps) {
  const { run, isBusy } = useBackupAction(hostId, 'toast');
  const i18n = useI18n();
  const [isConfirming, setConfirming] = useState(false);
  const { reason, is_repaired: isRepaired, damaged_backups: backups } = damage;
  const disabledReason = isBusy || isChecking ? i18n.t('backups.busy') : undefined;
  const names = backups.slice(0, LISTED_BACKUPS_MAX).map(({ name, taken_at: takenAt }) => `${name} (${formatDateTime(new Date(takenAt), i18n.locale)})`);
  const remove = async () => {
    await run({ kind: 'remove_damaged' });
    setConfirming(false);
  };
  const actions = (
    <>
      <Button small disabledReason={disabledReason} onClick={() => setConfirming(!isConfirming)}>
        {i18n.t(isConfirming ? 'dialog.cancel' : 'backups.damage.remove')}
      </Button>
      {isConfirming && (
        <Button small kind="danger" disabledReason={disabledReason} onClick={() => void remove()}>
          {i18n.t('backups.damage.remove.yes')}
        </Button>
      )}
    </>
  );
  return (
    <Item
      icon="error"
      tone={isRepaired && backups.length === 0 ? 'warn' : 'no'}
      title={i18n.t('backups.problem.damage', { host: hostName })}
      actions={backups.length > 0 ? actions : undefined}
    >
      <p>{i18n.t(isRepaired ? 'backups.damage.repaired' : 'backups.damage.unrepaired')}</p>
      <p>{i18n.t('backups.damage.reason', { reason })}</p>
      {backups.length > 0 && (
        <>
          <p>{i18n.t('backups.damage.list', { count: backups.length, names: [...names, ...(backups.length > LISTED_BACKUPS_MAX ? ['…'] : [])].join(', ') })}</p>
          <p>{i18n.t(isConfirming ? 'backups.damage.remove.warning' : 'backups.damage.pruning')}</p>
        </>
      )}
    </Item>
  );
}
