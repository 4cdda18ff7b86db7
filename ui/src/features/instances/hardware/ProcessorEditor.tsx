import { useState } from 'react';

import { useI18n } from '../../../i18n/useI18n';
import { Field, Select } from '../../../primitives/Field';
import styles from './Hardware.module.css';
import { HardwareForm, type PartFormProps } from './HardwareForm';
import { applyProcessor, coresPerSocket, processorInput, validateProcessor, type ProcessorInput } from './processorForm';

const THREAD_OPTIONS = ['1', '2'].map((value) => ({ value, label: value }));

export function ProcessorEditor(props: PartFormProps) {
  const i18n = useI18n();
  const { context } = props;
  const [input, setInput] = useState(() => processorInput(context.config));
  const bind = (field: keyof ProcessorInput) => ({ value: input[field], onValue: (value: string) => setInput({ ...input, [field]: value }) });
  const problems = validateProcessor(context, input);
  const cores = coresPerSocket(input);
  const models = new Set([...(context.host.host?.hardware?.cpu_models ?? []), 'host', context.config.hardware.cpu_model ?? 'host']);
  return (
    <HardwareForm {...props} changed={applyProcessor(context, input)}>
      <Field inputMode="numeric" label={i18n.t('start.vcpus')} {...bind('vcpus')} problem={problems.vcpus && i18n.format(problems.vcpus)} />
      <div className={styles.pair}>
        <Field
          inputMode="numeric"
          label={i18n.t('hardware.sockets')}
          {...bind('sockets')}
          hint={cores === undefined ? undefined : i18n.t('hardware.sockets.hint', { count: cores })}
          problem={problems.sockets && i18n.format(problems.sockets)}
        />
        <Select label={i18n.t('hardware.threads')} {...bind('threads')} options={THREAD_OPTIONS} />
      </div>
      <Select
        label={i18n.t('hardware.cpu_model')}
        {...bind('model')}
        options={[{ value: '', label: i18n.t('hardware.default') }, ...[...models].map((value) => ({ value, label: value }))]}
        hint={i18n.t(input.model === 'host' ? 'hardware.cpu_model.host' : 'hardware.cpu_model.hint')}
      />
    </HardwareForm>
  );
}
