import { useState } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { Field, Select } from '../../primitives/Field';
import { usePractice } from '../../session/usePractice';
import { ActionForm } from './ActionForm';
import { nameOptions } from './names';
import { TemplateSelect } from './TemplateSelect';

/** Creates a simulated instance from a template. */
export function NewInstanceDialog({ initialTemplate }: { initialTemplate: string | undefined }) {
  const i18n = useI18n();
  const { setup, snapshot } = usePractice().store.getState();
  const [templateName, setTemplateName] = useState(initialTemplate ?? setup.templates[0]?.name ?? '');
  const [name, setName] = useState('');
  const [host, setHost] = useState('');
  const template = setup.templates.find((candidate) => candidate.name === templateName);
  const hostOptions = [{ value: '', label: i18n.t('practice.form.host.automatic') }, ...nameOptions(snapshot.hosts.map(({ config }) => config.name))];
  return (
    <ActionForm
      title={i18n.t('top.new_instance')}
      subtitle={i18n.t('practice.instance.new.line')}
      submitLabel={i18n.t('practice.instance.create')}
      action={template !== undefined && { kind: 'create_instance', template, name: name.trim() || null, host: host || null }}
    >
      <TemplateSelect value={templateName} onValue={setTemplateName} />
      <Select label={i18n.t('practice.form.host')} value={host} onValue={setHost} options={hostOptions} />
      <Field label={i18n.t('practice.form.name')} hint={i18n.t('practice.form.name.optional')} value={name} onValue={setName} />
    </ActionForm>
  );
}
