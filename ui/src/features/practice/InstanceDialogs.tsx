// Forms that change a simulated instance.

import { useState, type ReactNode } from 'react';

import type { InstanceStatus, LoadPattern } from '../../api/generated/practice';
import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { usePractice } from '../../session/usePractice';
import { ActionForm } from './ActionForm';
import { areValid, IN_GIB, useNumberField } from './useNumberField';

const LOAD_KINDS: readonly LoadPattern['kind'][] = ['constant', 'daily', 'bursts'];

/** Sets an instance's own CPU load. Without `id`, the form asks for the instance. */
export function LoadDialog({ id }: { id: string | undefined }) {
  const i18n = useI18n();
  const { instances } = usePractice().store.getState().snapshot;
  const [chosenId, choose] = useState(id);
  const instance = instances.find((candidate) => candidate.id === chosenId) ?? instances[0];
  if (!instance) return null;
  const options = instances.map((candidate) => ({ value: candidate.id, label: candidate.name }));
  return (
    <LoadForm instance={instance}>
      {id === undefined && <Select label={i18n.t('instance.region')} value={instance.id} onValue={choose} options={options} />}
    </LoadForm>
  );
}

function LoadForm({ instance, children }: { instance: InstanceStatus; children: ReactNode }) {
  const i18n = useI18n();
  const current = instance.template.load;
  const [kind, setKind] = useState(current.kind);
  const percent = useNumberField(i18n.t('practice.field.percent'), current.kind === 'constant' ? current.percent : 50, { isDecimal: true });
  const low = useNumberField(i18n.t('practice.field.low_percent'), current.kind === 'constant' ? 10 : current.low_percent, { isDecimal: true });
  const high = useNumberField(i18n.t('practice.field.high_percent'), current.kind === 'constant' ? 90 : current.high_percent, { isDecimal: true });
  const peak = useNumberField(i18n.t('practice.field.peak_hour'), current.kind === 'daily' ? current.peak_hour : 14, { isDecimal: true });
  const range = { low_percent: low.value, high_percent: high.value };
  const load: LoadPattern =
    kind === 'constant' ? { kind, percent: percent.value } : kind === 'daily' ? { kind, ...range, peak_hour: peak.value } : { kind, ...range };
  const fields = { constant: [percent], daily: [low, high, peak], bursts: [low, high] }[kind];
  return (
    <ActionForm
      title={i18n.t('practice.load.title', { name: instance.name })}
      subtitle={i18n.t('practice.load.line')}
      submitLabel={i18n.t('practice.load.set')}
      action={areValid(...fields) && { kind: 'set_load', instance: instance.name, load }}
    >
      {children}
      <Select
        label={i18n.t('practice.load.pattern')}
        value={kind}
        onValue={(value) => setKind(LOAD_KINDS.find((candidate) => candidate === value) ?? kind)}
        options={LOAD_KINDS.map((value) => ({ value, label: i18n.t(`practice.load.${value}`) }))}
      />
      {kind === 'constant' && percent.element}
      {kind !== 'constant' && low.element}
      {kind !== 'constant' && high.element}
      {kind === 'daily' && peak.element}
    </ActionForm>
  );
}

export function ResizeDialog({ id }: { id: string | undefined }) {
  const { instances } = usePractice().store.getState().snapshot;
  const instance = instances.find((candidate) => candidate.id === id);
  return instance ? <ResizeForm instance={instance} /> : null;
}

function ResizeForm({ instance: { name, template } }: { instance: InstanceStatus }) {
  const i18n = useI18n();
  const vcpus = useNumberField(i18n.t('practice.field.vcpus'), template.vcpus);
  const memory = useNumberField(i18n.t('practice.form.memory'), template.memory_mib, IN_GIB);
  return (
    <ActionForm
      title={i18n.t('practice.resize.title', { name })}
      subtitle={i18n.t('practice.resize.line')}
      submitLabel={i18n.t('practice.resize.set')}
      action={areValid(vcpus, memory) && { kind: 'resize_instance', instance: name, vcpus: vcpus.value, memory_mib: memory.value }}
    >
      {vcpus.element}
      {memory.element}
    </ActionForm>
  );
}
