// The forms for an instance's memory and its hot-plug range.

import { useState } from 'react';

import { SPEC_BOUNDS } from '../../../api/generated/contract';
import { isWithin, validateInteger } from '../../../domain/bounds';
import { GUARANTEED_MIN_MIB, HOTPLUG_LIMITS, isLiveResize } from '../../../domain/elastic';
import { currentHardware } from '../../../domain/hardware';
import { parseInteger, parseSizeMib } from '../../../domain/userInput';
import { useI18n } from '../../../i18n/useI18n';
import { Checkbox, Field } from '../../../primitives/Field';
import { withHardware } from './edits';
import { HardwareForm, type PartFormProps } from './HardwareForm';

/** The state of a field for a size. `size` is undefined unless the text is within the bounds. */
function useSizeField(initial: number | undefined, bounds: { min: number; max: number }) {
  const i18n = useI18n();
  const [value, onValue] = useState(String(initial ?? ''));
  const parsed = parseSizeMib(value);
  const size = isWithin(parsed, bounds) ? parsed : undefined;
  return { size, field: { value, onValue, problem: size === undefined ? i18n.t('start.size.bad', { ...bounds }) : undefined } };
}

export function MemoryForm(props: PartFormProps) {
  const i18n = useI18n();
  const { config, host, instance } = props.context;
  const memory = useSizeField(config.memory_mib, SPEC_BOUNDS.memory_mib);
  const guarantee = useSizeField(config.hardware.guaranteed_memory_mib, { min: GUARANTEED_MIN_MIB, max: memory.size ?? config.memory_mib });
  const guaranteeProblem = guarantee.field.value.trim() === '' ? undefined : guarantee.field.problem;
  const [sharesPages, setSharesPages] = useState(config.hardware.share_pages);
  const changed =
    memory.size === undefined || guaranteeProblem !== undefined
      ? undefined
      : { ...withHardware(config, { guaranteed_memory_mib: guarantee.size, share_pages: sharesPages }), memory_mib: memory.size };
  return (
    <HardwareForm {...props} changed={changed} isLive={config.hardware.hotplug !== undefined && isLiveResize(currentHardware(instance), changed ?? config)}>
      <Field
        label={i18n.t('start.memory')}
        {...memory.field}
        hint={i18n.join(i18n.t('start.size.is', { size: memory.size ?? 0 }), i18n.t('change.memory.hint'))}
      />
      {host.host?.overcommit && (
        <Field label={i18n.t('elastic.guarantee')} {...guarantee.field} problem={guaranteeProblem} hint={i18n.t('elastic.guarantee.hint')} />
      )}
      {host.host?.overcommit?.page_sharing === true && (
        <Checkbox
          label={i18n.t('overcommit.share')}
          hint={i18n.t('overcommit.share.risk')}
          checked={sharesPages ?? !instance.spec.placement?.group}
          onCheck={setSharesPages}
        />
      )}
    </HardwareForm>
  );
}

export function HotplugForm(props: PartFormProps) {
  const i18n = useI18n();
  const { config } = props.context;
  const { hotplug: current } = config.hardware;
  const { vcpus: vcpuLimit, memoryMib: memoryLimit, stepMib } = HOTPLUG_LIMITS;
  const suggestedSteps = Math.floor(Math.min(3 * config.memory_mib, memoryLimit - config.memory_mib) / stepMib);
  const [isOn, setOn] = useState(current !== undefined);
  const [vcpus, setVcpus] = useState(String(current?.vcpus_max ?? Math.min(4 * config.vcpus, vcpuLimit)));
  const min = useSizeField(current?.memory_min_mib ?? config.memory_mib, { min: GUARANTEED_MIN_MIB, max: config.memory_mib });
  const max = useSizeField(current?.memory_max_mib ?? config.memory_mib + suggestedSteps * stepMib, { min: config.memory_mib, max: memoryLimit });
  const vcpuProblem = validateInteger(vcpus, { min: config.vcpus, max: vcpuLimit });
  const range =
    vcpuProblem || min.size === undefined || max.size === undefined
      ? undefined
      : { vcpus_max: parseInteger(vcpus) ?? config.vcpus, memory_min_mib: min.size, memory_max_mib: max.size };
  return (
    <HardwareForm {...props} changed={isOn && !range ? undefined : withHardware(config, { hotplug: isOn ? range : undefined })}>
      <Checkbox label={i18n.t('elastic.hotplug')} hint={i18n.t('elastic.hotplug.hint')} checked={isOn} onCheck={setOn} />
      {isOn && (
        <>
          <Field inputMode="numeric" label={i18n.t('elastic.vcpus_max')} value={vcpus} onValue={setVcpus} problem={vcpuProblem && i18n.format(vcpuProblem)} />
          <Field label={i18n.t('elastic.memory_min')} {...min.field} hint={i18n.t('elastic.memory_min.hint')} />
          <Field label={i18n.t('elastic.memory_max')} {...max.field} />
        </>
      )}
    </HardwareForm>
  );
}
