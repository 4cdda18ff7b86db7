import { useState } from 'react';

import type { LanNetworkSettings, NamedLanNetwork } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { validateInteger, VLAN_BOUNDS } from '../../domain/bounds';
import { createHostNamer, formatNameList, isInstanceName } from '../../domain/displayNames';
import type { Message } from '../../domain/message';
import { listNetworks } from '../../domain/networks';
import { parseInteger } from '../../domain/userInput';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import { findLanEntryHost, listLanHosts } from './lanHosts';

const NAME_LENGTH_MAX = 32;
/** Stands for the LAN of a host's default route. */
const RESERVED_NAME = 'lan';

function validateName(name: string, takenNames: readonly string[]): Message | undefined {
  if (name === RESERVED_NAME || takenNames.includes(name)) return { key: 'lan.name.taken' };
  return isInstanceName(name) && name.length <= NAME_LENGTH_MAX ? undefined : { key: 'lan.name.bad', values: { max: NAME_LENGTH_MAX } };
}

/** Edits `stored`, or without it adds a network that is not among `takenNames`. */
export function LanNetworkDialog({ stored, takenNames }: { stored: NamedLanNetwork | undefined; takenNames: readonly string[] }) {
  const session = useSession();
  const i18n = useI18n();
  const pool = session.pool((state) => state.pool);
  const { isBusy, close, submit } = useDialogSubmit();

  const [name, setName] = useState(stored?.name ?? '');
  const [vlanText, setVlanText] = useState(String(stored?.settings.vlan ?? ''));
  const [common, setCommon] = useState(stored?.settings.interface ?? '');
  const [own, setOwn] = useState<Readonly<Record<string, string>>>(stored?.settings.hosts ?? {});
  const [force, setForce] = useState(false);

  const entry = findLanEntryHost(pool.hosts.values());
  const hosts = listLanHosts(pool.hosts.values(), entry);
  const users = listNetworks(pool).find((network) => network.kind === 'named' && network.name === stored?.name)?.instances ?? [];
  const userNames = users.map(({ spec }) => spec.name);

  const format = (problem: Message | undefined) => problem && i18n.format(problem);
  const nameProblem = stored ? undefined : format(validateName(name, takenNames));
  const vlanProblem = vlanText.trim() === '' ? undefined : format(validateInteger(vlanText, VLAN_BOUNDS));

  const host = entry?.id ?? '';
  const readStored = async () => (await session.platform.call('list_lan_networks', { host })).find((network) => network.name === name);
  const save = () => {
    const vlan = parseInteger(vlanText);
    const settings: LanNetworkSettings = {
      ...(vlan !== undefined && { vlan }),
      ...(common !== '' && { interface: common }),
      hosts: Object.fromEntries(Object.entries(own).filter(([, chosen]) => chosen !== '')),
    };
    void submit(session.platform.call('set_lan_network', { host, name, request: { settings, force } }));
  };

  /** Offers `chosen` even if no host has it any more. */
  const optionsOf = (available: readonly string[], chosen: string, emptyLabel: string) => [
    { value: '', label: emptyLabel },
    ...[...new Set([...available, chosen])].filter(Boolean).map((value) => ({ value, label: value })),
  ];
  const allInterfaces = hosts.flatMap((other) => other.host?.hardware?.lan_interfaces ?? []).sort();

  return (
    <EditDialog
      stored={stored}
      readStored={readStored}
      title={stored ? i18n.t('lan.networks.edit.title', { name }) : i18n.t('lan.networks.add.title')}
      subtitle={i18n.t('lan.networks.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('change.save'), disabledReason: entry ? (nameProblem ?? vlanProblem) : i18n.t('lan.networks.no_host') }}
      busyLabel={isBusy ? i18n.t('hardware.saving') : undefined}
      onClose={close}
      onSubmit={save}
    >
      {!stored && (
        <Field label={i18n.t('lan.name')} value={name} onValue={setName} hint={i18n.t('lan.name.hint')} problem={name === '' ? undefined : nameProblem} />
      )}
      <Field inputMode="numeric" label={i18n.t('change.vlan')} value={vlanText} onValue={setVlanText} hint={i18n.t('lan.vlan.hint')} problem={vlanProblem} />
      <Select
        label={i18n.t('lan.interface.common')}
        value={common}
        onValue={setCommon}
        options={optionsOf(allInterfaces, common, i18n.t('lan.interface.none'))}
        hint={i18n.t('lan.interface.common.hint')}
      />
      {hosts.map((other) => {
        const available = other.host?.hardware?.lan_interfaces ?? [];
        const chosen = own[other.id] ?? '';
        const fallback = available.includes(common) ? i18n.t('lan.interface.as_all', { name: common }) : i18n.t('lan.interface.none');
        return (
          <Select
            key={other.id}
            label={i18n.t('lan.interface.own', { host: createHostNamer(i18n).within(other) })}
            value={chosen}
            onValue={(value) => setOwn({ ...own, [other.id]: value })}
            options={optionsOf(available, chosen, fallback)}
          />
        );
      })}
      {users.length > 0 && (
        <Checkbox
          label={i18n.t('lan.force')}
          hint={i18n.t('lan.force.hint', { instances: formatNameList(userNames, i18n) })}
          checked={force}
          onCheck={setForce}
        />
      )}
    </EditDialog>
  );
}
