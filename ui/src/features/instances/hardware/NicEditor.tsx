import { useState } from 'react';

import { LanFields } from '../../../components/LanFields';
import { NIC_ATTACHMENTS } from '../../../domain/hardware';
import { listIsolatedNetworkNames } from '../../../domain/networks';
import { useI18n } from '../../../i18n/useI18n';
import { Field, Select } from '../../../primitives/Field';
import { useSession } from '../../../session';
import { defaultLabel } from './choices';
import { defaultNicModel } from './defaults';
import { macOf } from './edits';
import { HardwareForm, type PartFormProps } from './HardwareForm';
import { applyNic, NIC_MODELS, nicInput, validateNicField, type NicInput } from './nicForm';

export function NicEditor(props: PartFormProps) {
  const session = useSession();
  const i18n = useI18n();
  const { context, index } = props;
  const { config, instance } = context;
  const [input, setInput] = useState(() => nicInput(config, index));
  const bind = (field: keyof NicInput) => {
    const problem = validateNicField(context, index, input, field);
    return { value: input[field], problem: problem && i18n.format(problem), onValue: (value: string) => setInput({ ...input, [field]: value }) };
  };
  const attachment = NIC_ATTACHMENTS.find((candidate) => candidate === input.attachment) ?? 'lan';
  const defaultModel = defaultNicModel(context, config.hardware);
  const generatedMac = config.hardware.nics?.[index]?.mac === undefined ? macOf(instance, config, index) : undefined;
  return (
    <HardwareForm {...props} changed={applyNic(context, index, input)}>
      <Select
        label={i18n.t('hardware.attachment')}
        {...bind('attachment')}
        options={NIC_ATTACHMENTS.map((value) => ({ value, label: i18n.t(`hardware.attachment.${value}`) }))}
        hint={i18n.t(`network.kind.${attachment}.line`)}
      />
      {attachment === 'lan' && (
        <>
          <LanFields input={input} onChange={(changes) => setInput({ ...input, ...changes })} />
          <Field label={i18n.t('hardware.trunk')} {...bind('trunk')} hint={i18n.t('hardware.trunk.hint')} />
        </>
      )}
      {attachment === 'isolated' && (
        <Field
          label={i18n.t('hardware.isolated')}
          {...bind('isolatedNetwork')}
          hint={i18n.t('hardware.isolated.hint')}
          suggestions={listIsolatedNetworkNames(session.pool.getState().pool)}
        />
      )}
      <Select
        label={i18n.t('hardware.nic_model')}
        {...bind('model')}
        options={[
          { value: '', label: defaultLabel(defaultModel && i18n.t(`hardware.nic_model.${defaultModel}`), i18n) },
          ...NIC_MODELS.map((value) => ({ value, label: i18n.t(`hardware.nic_model.${value}`) })),
        ]}
        hint={i18n.t('hardware.nic_model.hint')}
      />
      <Field label={i18n.t('hardware.mac')} {...bind('mac')} placeholder={generatedMac} hint={i18n.t('hardware.mac.hint')} />
    </HardwareForm>
  );
}
