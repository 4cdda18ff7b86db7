import { validateLanField, type LanInput } from '../domain/lanForm';
import { listLanNetworkNames } from '../domain/networks';
import { useI18n } from '../i18n/useI18n';
import { Field, Select } from '../primitives/Field';
import { useSession } from '../session';

interface LanFieldsProps {
  input: LanInput;
  onChange: (changes: Partial<LanInput>) => void;
  /** Why the form can have no fixed address, although the entered one is well-formed. */
  addressProblem?: string | undefined;
}

/** The network of a NIC on a LAN, and its fixed address. */
export function LanFields({ input, onChange, addressProblem }: LanFieldsProps) {
  const i18n = useI18n();
  const hosts = useSession().pool((state) => state.pool.hosts);

  // No host that responds may have the present network.
  const names = new Set([...listLanNetworkNames(hosts.values()), input.lanNetwork].filter(Boolean));

  return (
    <>
      <Select
        label={i18n.t('lan.network')}
        value={input.lanNetwork}
        onValue={(lanNetwork) => onChange({ lanNetwork })}
        options={[{ value: '', label: i18n.t('lan.network.default') }, ...[...names].map((name) => ({ value: name, label: name }))]}
      />
      <AddressFields
        input={input}
        onChange={onChange}
        addressProblem={addressProblem}
        vlanHint={i18n.t('change.vlan.hint')}
        addressHint={i18n.t('lan.address.hint')}
      />
    </>
  );
}

/** The VLAN and the fixed address, which a host has too. */
export function AddressFields({ input, onChange, addressProblem, vlanHint, addressHint }: LanFieldsProps & { vlanHint: string; addressHint: string }) {
  const i18n = useI18n();
  const bind = (field: keyof LanInput) => {
    const problem = validateLanField(input, field);
    return { value: input[field], problem: problem && i18n.format(problem), onValue: (value: string) => onChange({ [field]: value }) };
  };
  const address = bind('address');

  return (
    <>
      {input.lanNetwork === '' && <Field inputMode="numeric" label={i18n.t('change.vlan')} {...bind('vlan')} hint={vlanHint} />}
      <Field label={i18n.t('lan.address')} {...address} problem={address.problem ?? addressProblem} hint={addressHint} />
      {input.address.trim() !== '' && (
        <>
          <Field label={i18n.t('lan.gateway')} {...bind('gateway')} />
          <Field label={i18n.t('lan.dns')} {...bind('dns')} hint={i18n.t('lan.dns.hint')} />
        </>
      )}
    </>
  );
}
