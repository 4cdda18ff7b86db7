import { IfSupported } from '../../components/IfSupported';
import { checkHaAvailability } from '../../domain/highAvailability';
import { findLostQuorum } from '../../domain/hostReplacement';
import type { Pool } from '../../domain/pool';
import type { ReplicationEntry } from '../../domain/replicas';
import { poolAutomationOf } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Switch } from '../../primitives/Switch';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useRestrictions } from '../../session/usePractice';

/** The HA page's action bar: replaces hosts, enables or disables HA, and sets up replication. */
export function HaActions({ pool, entries }: { pool: Pool; entries: readonly ReplicationEntry[] }) {
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const openDialog = useSession().view((state) => state.openDialog);
  const availability = checkHaAvailability(pool);
  return (
    <>
      <IfSupported feature="host_agents">
        {availability === 'ready' && <FastFailoverSwitch pool={pool} />}
        <Button onClick={() => openDialog({ kind: 'witness' })}>{i18n.t('witness.open')}</Button>
        {findLostQuorum(pool) ? (
          <Button onClick={() => openDialog({ kind: 'recover_quorum' })}>{i18n.t('recover.open')}</Button>
        ) : (
          <Button onClick={() => openDialog({ kind: 'replace_host' })}>{i18n.t('replace.open')}</Button>
        )}
      </IfSupported>
      {availability === 'ready' ? (
        <Button disabledReason={restrictionOn('set_automation')} onClick={() => openDialog({ kind: 'disable_ha' })}>
          {i18n.t('ha.disable')}
        </Button>
      ) : (
        <Button
          kind={availability === 'begin' ? 'primary' : 'plain'}
          icon="shield"
          disabledReason={availability === 'few' ? i18n.t('ha.protect.few') : restrictionOn('set_automation')}
          onClick={() => openDialog({ kind: 'enable_ha' })}
        >
          {i18n.t('ha.enable')}
        </Button>
      )}
      <Button
        kind={availability === 'begin' ? 'plain' : 'primary'}
        icon="copy"
        disabledReason={entries.length === 0 ? i18n.t('ha.replication.empty') : restrictionOn('set_replication')}
        onClick={() => openDialog({ kind: 'bulk_replication', ids: [...pool.places.keys()] })}
      >
        {i18n.t('replication.enable')}
      </Button>
    </>
  );
}

function FastFailoverSwitch({ pool }: { pool: Pool }) {
  const { platform, toasts } = useSession();
  const i18n = useI18n();
  const set = async (isOn: boolean) => {
    await platform.call('automation_set', { change: { fast_failover: isOn } });
    if (isOn) toasts.getState().show({ kind: 'said', message: { key: 'ha.fast.hint' } });
  };
  return (
    <Switch
      label={i18n.t('ha.fast')}
      title={i18n.t('ha.fast.hint')}
      checked={poolAutomationOf(pool)?.fast_failover === true}
      onChange={(isOn) => void set(isOn).catch((thrown: unknown) => showCommandError(toasts, thrown))}
    />
  );
}
