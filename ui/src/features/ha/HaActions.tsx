import { IfSupported } from '../../components/IfSupported';
import { checkHaAvailability } from '../../domain/highAvailability';
import { findLostQuorum } from '../../domain/hostReplacement';
import type { Pool } from '../../domain/pool';
import type { ReplicationEntry } from '../../domain/replicas';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { useSession } from '../../session';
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
