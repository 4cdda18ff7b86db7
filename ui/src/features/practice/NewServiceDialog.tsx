import { useState } from 'react';

import { SERVICE_TARGET_CPU_PERCENT } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { usePractice } from '../../session/usePractice';
import { ActionForm } from './ActionForm';
import { unusedName } from './names';
import { TemplateSelect } from './TemplateSelect';
import { areValid, useNumberField } from './useNumberField';

/** Creates a simulated service. It suggests the name of a group whose traffic nothing serves yet. */
export function NewServiceDialog() {
  const i18n = useI18n();
  const { setup, snapshot } = usePractice().store.getState();
  const services = snapshot.services.map(({ config }) => config.name);
  const unserved = snapshot.groups.find(({ name }) => !services.includes(name) && !snapshot.instances.some(({ template }) => template.group === name));
  const [nameInput, setNameInput] = useState(unserved?.name ?? unusedName('service', services));
  const name = nameInput.trim();
  const [templateName, setTemplateName] = useState((setup.templates.find(({ group }) => group === name) ?? setup.templates[0])?.name ?? '');
  const min = useNumberField(i18n.t('services.scale.least'), 2);
  const max = useNumberField(i18n.t('services.scale.most'), 6);
  const cpu = useNumberField(i18n.t('services.scale.cpu'), SERVICE_TARGET_CPU_PERCENT);
  const template = setup.templates.find((candidate) => candidate.name === templateName);
  const isScaled = max.value > min.value;
  // The simulator would update the existing service instead.
  const isNameTaken = services.includes(name);
  const service = template && { name, template, members_min: min.value, members_max: max.value, cpu_percent: isScaled ? cpu.value : null };
  return (
    <ActionForm
      title={i18n.t('practice.service.create')}
      subtitle={i18n.t('practice.service.new.line')}
      submitLabel={i18n.t('practice.service.create')}
      action={service !== undefined && !isNameTaken && areValid(min, max, ...(isScaled ? [cpu] : [])) && { kind: 'set_service', service }}
    >
      <Field
        label={i18n.t('practice.form.name')}
        value={nameInput}
        onValue={setNameInput}
        problem={isNameTaken ? i18n.t('practice.error.name_in_use', { name }) : undefined}
      />
      <TemplateSelect value={templateName} onValue={setTemplateName} />
      {min.element}
      {max.element}
      {isScaled && cpu.element}
    </ActionForm>
  );
}
