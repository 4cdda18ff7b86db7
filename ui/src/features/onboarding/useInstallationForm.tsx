import { useState, type ReactNode } from 'react';

import type { BondMode, HostInstallation, HostLink, PhysicalDisk, WaitingHostDetails } from '../../api/generated/contract';
import { diskTitle } from '../../components/diskLabels';
import { AddressFields } from '../../components/LanFields';
import { useErasure } from '../../components/useErasure';
import { isLargeEnough, proposeInstallation, STICK_LOGIN, toInstallation, validateInstallation, type InstallationInput } from '../../domain/waitingHosts';
import type { Message } from '../../domain/message';
import { parsePublicKeys } from '../../domain/sshKeys';
import { useI18n, type I18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select, TextArea } from '../../primitives/Field';
import { Disclosure } from '../../primitives/Panel';
import styles from './Onboarding.module.css';

const BOND_MODES: readonly BondMode[] = ['active_backup', 'lacp'];

interface InstallationForm {
  readonly fields: ReactNode;
  readonly disabledReason: string | undefined;
  /** Passes the installation to the request that starts it. */
  readonly send: <Result>(request: (installation: HostInstallation) => Promise<Result>) => Promise<Result>;
}

/** The settings of a new host. `sshKeys` are those that the user is known to have. */
export function useInstallationForm(details: WaitingHostDetails, sshKeys: readonly string[]): InstallationForm {
  const i18n = useI18n();
  const [entered, setInput] = useState(() => proposeInstallation(details, sshKeys));
  const change = (changes: Partial<InstallationInput>) => setInput({ ...entered, ...changes });

  // A disk can be unplugged while the form is open.
  const candidates = details.disks.filter(isLargeEnough);
  const disk = candidates.find(({ id }) => id === entered.disk);
  const spares = disk ? candidates.filter((other) => other !== disk) : [];
  const mirror = spares.find(({ id }) => id === entered.mirror);
  const input = { ...entered, disk: disk?.id ?? '', mirror: mirror?.id ?? '' };

  const erasure = useErasure([disk, mirror].flatMap((chosen) => chosen ?? []));
  const problems = validateInstallation(input);
  const format = (problem: Message | undefined) => problem && i18n.format(problem);
  const toOption = (candidate: PhysicalDisk) => ({ value: candidate.id, label: describeDisk(candidate, i18n) });

  const fields = (
    <>
      <Field label={i18n.t('onboard.name')} value={input.name} onValue={(name) => change({ name })} problem={format(problems.name)} autoCapitalize="none" />
      <ul className={styles.disks} aria-label={i18n.t('onboard.contents')}>
        {details.disks.map((listed) => (
          <li key={listed.id}>
            <b>{describeDisk(listed, i18n)}</b>
            {describeContents(listed, i18n)}
          </li>
        ))}
      </ul>
      <Select
        label={i18n.t('onboard.disk')}
        value={input.disk}
        onValue={(id) => change({ disk: id })}
        options={[...(disk ? [] : [{ value: '', label: i18n.t('onboard.disk.choose') }]), ...candidates.map(toOption)]}
        hint={i18n.t('onboard.disk.hint')}
      />
      {spares.length > 0 && (
        <Select
          label={i18n.t('disks.use.mirror')}
          value={input.mirror}
          onValue={(id) => change({ mirror: id })}
          options={[{ value: '', label: i18n.t('disks.use.mirror.none') }, ...spares.map(toOption)]}
          hint={i18n.t('onboard.mirror.hint')}
        />
      )}
      {erasure.fields}
      <Field
        label={i18n.t('onboard.password', { login: STICK_LOGIN })}
        hint={i18n.t(input.sshKeys.trim() === '' ? 'onboard.password.hint' : 'onboard.password.optional')}
        type="password"
        autoComplete="new-password"
        value={input.password}
        onValue={(password) => change({ password })}
        problem={input.password === '' ? undefined : format(problems.password)}
      />
      <Disclosure title={i18n.t('onboard.keys', { number: parsePublicKeys(input.sshKeys).length })}>
        <div className={styles.disclosed}>
          <TextArea
            label={i18n.t('onboard.keys.field')}
            hint={i18n.t('onboard.keys.hint', { login: STICK_LOGIN })}
            rows={3}
            value={input.sshKeys}
            onValue={(keys) => change({ sshKeys: keys })}
            problem={format(problems.sshKeys)}
          />
        </div>
      </Disclosure>
      <Disclosure title={i18n.t('onboard.network')}>
        <NetworkFields nics={details.nics} input={input} onChange={change} />
      </Disclosure>
    </>
  );

  return {
    fields,
    disabledReason: format(Object.values(problems).find(Boolean)) ?? erasure.disabledReason,
    send: (request) => erasure.send((disks) => request(toInstallation(input, disks))),
  };
}

function describeDisk(disk: PhysicalDisk, i18n: I18n): string {
  return i18n.t('onboard.disk.option', { disk: diskTitle(disk, i18n), size: disk.size_mib });
}

function describeContents(disk: PhysicalDisk, i18n: I18n): string {
  const contents = disk.usage === 'empty' ? i18n.t('onboard.contents.empty') : i18n.t('onboard.contents.data', { signatures: disk.signatures.join(', ') });
  return i18n.join(contents, isLargeEnough(disk) ? undefined : i18n.t('onboard.contents.small'));
}

interface NetworkFieldsProps {
  nics: readonly HostLink[];
  input: InstallationInput;
  onChange: (changes: Partial<InstallationInput>) => void;
}

function NetworkFields({ nics, input, onChange }: NetworkFieldsProps) {
  const i18n = useI18n();
  const toggle = (name: string, isChecked: boolean) => onChange({ nics: isChecked ? [...input.nics, name] : input.nics.filter((other) => other !== name) });

  return (
    <div className={styles.disclosed}>
      {nics.length > 1 && <p className={styles.quiet}>{i18n.t('onboard.nics')}</p>}
      {nics.length > 1 &&
        nics.map(({ name, has_carrier: hasCarrier, addresses }) => (
          <Checkbox
            key={name}
            label={[name, ...(hasCarrier ? addresses : [i18n.t('onboard.nics.no_cable')])].join(' · ')}
            checked={input.nics.includes(name)}
            onCheck={(isChecked) => toggle(name, isChecked)}
          />
        ))}
      {input.nics.length > 1 && (
        <Select
          label={i18n.t('interfaces.mode')}
          value={input.bondMode}
          onValue={(value) => onChange({ bondMode: value === 'lacp' ? value : 'active_backup' })}
          options={BOND_MODES.map((value) => ({ value, label: i18n.t(`interfaces.mode.${value}`) }))}
          hint={i18n.t(`interfaces.mode.${input.bondMode}.hint`)}
        />
      )}
      <AddressFields input={input} onChange={onChange} vlanHint={i18n.t('onboard.vlan.hint')} addressHint={i18n.t('onboard.address.hint')} />
    </div>
  );
}
