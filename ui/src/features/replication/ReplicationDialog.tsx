import { useState } from 'react';

import { IfSupported } from '../../components/IfSupported';
import { REPLICATION_INTERVALS_MINUTES, DEFAULT_REPLICATION_INTERVAL_MINUTES, describeReplicationInterval, findHostByAgentId, migrationDisabledReason, listDestinations } from '../../domain/migration';
import { HA_AVAILABILITY_HINTS, checkHaAvailability } from '../../domain/highAvailability';
import { formatList } from '../../domain/format';
import { createHostNamer } from '../../domain/displayNames';
import { findInstance } from '../../domain/pool';
import { endpointsOnHost } from '../../domain/endpoints';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Checkbox, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Actions, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useRestrictions } from '../../session/usePractice';

/** Dialog that enables or reconfigures replication for an instance: target host, interval and HA protection. */
export function ReplicationDialog({ id }: { id: string }) {
  const session = useSession();
  const i18n = useI18n();
  const restrictionOn = useRestrictions();
  const close = useCloseDialog();
  const pool = session.pool((state) => state.pool);
  const found = findInstance(pool, id);
  const replication = found?.instance.copy;
  const [selectedId, setSelectedId] = useState(replication && findHostByAgentId(pool, replication.machine)?.id);
  const [intervalMinutes, setIntervalMinutes] = useState(replication?.every_minutes ?? DEFAULT_REPLICATION_INTERVAL_MINUTES);
  const haAvailability = checkHaAvailability(pool);
  const [isHaProtected, setHaProtected] = useState(replication ? replication.failover === true : haAvailability === 'ready');
  if (!found) return null;
  const { host, instance } = found;
  const namer = createHostNamer(i18n);
  const candidates = listDestinations(pool, host);
  const target = candidates.find((candidate) => candidate.id === selectedId) ?? candidates[0];
  const addresses = target ? endpointsOnHost(pool, instance, target, i18n) : [];
  const blocker = migrationDisabledReason(pool, host, instance);
  const disabledReason = restrictionOn('set_replication') ?? (blocker && i18n.format(blocker));
  const { name } = instance.spec;
  const enableReplication = async (targetId: string) => {
    close();
    try {
      await session.platform.call('instance_travel', {
        machine: host.id,
        instance: id,
        action: { kind: 'copy', to: targetId, every_minutes: intervalMinutes, failover: isHaProtected && haAvailability === 'ready' },
      });
    } catch (thrown) {
      showCommandError(session.toasts, thrown);
    }
  };
  return (
    <FormDialog
      title={i18n.t('replication.ask', { name })}
      subtitle={i18n.t('replication.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('replication.yes'), disabledReason }}
      onClose={close}
      onSubmit={() => {
        if (disabledReason === undefined && target) void enableReplication(target.id);
      }}
    >
      {target && (
        <Select
          label={i18n.t('migration.target')}
          value={target.id}
          options={candidates.map((candidate) => ({ value: candidate.id, label: namer.title(candidate) }))}
          onValue={setSelectedId}
        />
      )}
      <Select
        label={i18n.t('replication.schedule')}
        value={String(intervalMinutes)}
        options={[...new Set([...REPLICATION_INTERVALS_MINUTES, intervalMinutes])]
          .sort((a, b) => a - b)
          .map((count) => ({ value: String(count), label: describeReplicationInterval(count, i18n) }))}
        onValue={(value) => setIntervalMinutes(Number(value))}
      />
      <IfSupported feature="optional_failover">
        <Checkbox
          label={i18n.t('ha.protect')}
          checked={isHaProtected && haAvailability === 'ready'}
          onCheck={setHaProtected}
          disabled={haAvailability !== 'ready'}
          hint={i18n.t(HA_AVAILABILITY_HINTS[haAvailability])}
        />
      </IfSupported>
      {haAvailability === 'begin' && (
        <Actions>
          <Button onClick={() => session.view.getState().openDialog({ kind: 'enable_ha' })}>
            {i18n.t('ha.enable')}
          </Button>
        </Actions>
      )}
      {addresses.length > 0 && <p>{i18n.join(i18n.t('replication.reached', { addresses: formatList(addresses, i18n.locale) }), i18n.t('virtual_ip.tip'))}</p>}
      {disabledReason !== undefined && <Notice tone="warn">{disabledReason}</Notice>}
    </FormDialog>
  );
}
