import { useState } from 'react';

import type { BondMode, HostLink, InterfaceChange } from '../../api/generated/contract';
import { isNewInterfaceName, listCandidates, minimumChoices, proposeName } from '../../domain/hostInterfaces';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

const BOND_MODES: readonly BondMode[] = ['active_backup', 'lacp'];
const ADDRESS_PATTERN = /^(\d{1,3}\.){3}\d{1,3}\/\d{1,2}$/;

const labelOf = ({ name, addresses }: HostLink) => [name, ...addresses].join(' · ');

interface InterfaceDialogProps {
  hostId: string;
  links: readonly HostLink[];
  action: InterfaceChange['action'];
}

/** Starts one change of a host's interfaces. Its task has the outcome. */
export function InterfaceDialog({ hostId, links, action }: InterfaceDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();

  const [name, setName] = useState(proposeName(links, action === 'create_bond' ? 'bond' : 'br'));
  const [chosen, setChosen] = useState<readonly string[]>([]);
  const [mode, setMode] = useState<BondMode>('active_backup');
  const [addressText, setAddressText] = useState('');

  const candidates = listCandidates(links, action);
  const [first = ''] = chosen;
  const address = addressText.trim();
  const isCreation = action === 'create_bond' || action === 'create_bridge';

  const nameProblem = isCreation && !isNewInterfaceName(links, name) ? i18n.t('interfaces.name.bad') : undefined;
  const addressProblem = address === '' || ADDRESS_PATTERN.test(address) ? undefined : i18n.t('interfaces.address.bad');
  const choicePrompt = i18n.t(action === 'create_bond' ? 'interfaces.choose_nics' : 'interfaces.choose');
  const disabledReason = nameProblem ?? (chosen.length < minimumChoices(action) ? choicePrompt : addressProblem);

  const requests: Record<InterfaceChange['action'], InterfaceChange> = {
    create_bond: { action: 'create_bond', name, ports: [...chosen], mode },
    create_bridge: { action: 'create_bridge', name, port: first },
    set_address: { action: 'set_address', name: first, address: address === '' ? null : address },
    remove: { action: 'remove', name: first },
  };
  const start = () => {
    if (isBusy || disabledReason !== undefined) return;
    void submit(platform.call('change_host_interface', { host: hostId, request: requests[action] }), { key: 'interfaces.started' });
  };

  return (
    <FormDialog
      title={i18n.t(`interfaces.${action}.submit`)}
      subtitle={i18n.t(`interfaces.${action}.line`)}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(`interfaces.${action}.submit`), disabledReason }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={<Notice tone="warn">{i18n.t('interfaces.undo')}</Notice>}
      onClose={close}
      onSubmit={start}
    >
      {isCreation && <Field label={i18n.t('interfaces.name')} value={name} onValue={setName} problem={nameProblem} />}
      {action === 'create_bond' ? (
        <>
          {candidates.map((link) => (
            <Checkbox
              key={link.name}
              label={labelOf(link)}
              checked={chosen.includes(link.name)}
              onCheck={(isChecked) => setChosen(isChecked ? [...chosen, link.name] : chosen.filter((other) => other !== link.name))}
            />
          ))}
          <Select
            label={i18n.t('interfaces.mode')}
            value={mode}
            onValue={(value) => setMode(value === 'lacp' ? value : 'active_backup')}
            options={BOND_MODES.map((value) => ({ value, label: i18n.t(`interfaces.mode.${value}`) }))}
            hint={i18n.t(`interfaces.mode.${mode}.hint`)}
          />
        </>
      ) : (
        <Select
          label={i18n.t('interfaces.interface')}
          value={first}
          onValue={(value) => setChosen(value === '' ? [] : [value])}
          options={[{ value: '', label: choicePrompt }, ...candidates.map((link) => ({ value: link.name, label: labelOf(link) }))]}
        />
      )}
      {action === 'set_address' && (
        <Field
          label={i18n.t('interfaces.address')}
          value={addressText}
          onValue={setAddressText}
          hint={i18n.t('interfaces.address.hint')}
          problem={addressProblem}
        />
      )}
    </FormDialog>
  );
}
