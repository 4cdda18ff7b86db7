import { useState } from 'react';

import { isContainerImage, RESTART_POLICIES, validateContainerForm, type ContainerForm } from '../domain/containers';
import { useI18n } from '../i18n/useI18n';
import { Field, Select, TextArea } from '../primitives/Field';
import { Disclosure, Stack } from '../primitives/Panel';
import { useSession } from '../session';

/** A container's image and settings. */
export function ContainerFields({ form, onChange }: { form: ContainerForm; onChange: (form: ContainerForm) => void }) {
  const i18n = useI18n();
  const hosts = useSession().pool(({ pool }) => pool.hosts);
  const stored = new Set([...hosts.values()].flatMap(({ images }) => images.map(({ name }) => name)).filter(isContainerImage));
  const [hasOverrides] = useState(form.volumes + form.entrypoint + form.command + form.user !== '');
  const problems = validateContainerForm(form);
  const bind = (field: keyof ContainerForm) => ({
    label: i18n.t(`container.${field}`),
    hint: i18n.t(`container.${field}.hint`),
    value: form[field],
    problem: problems[field] && form[field] !== '' ? i18n.format(problems[field]) : undefined,
    onValue: (value: string) => onChange({ ...form, [field]: value }),
  });
  return (
    <>
      <Field {...bind('image')} suggestions={[...stored]} />
      <TextArea isCode rows={4} {...bind('environment')} />
      <Disclosure title={i18n.t('container.more')} startsOpen={hasOverrides}>
        <Stack>
          <TextArea isCode rows={2} {...bind('volumes')} />
          <Field {...bind('command')} />
          <Field {...bind('entrypoint')} />
          <Field {...bind('user')} />
          <Select {...bind('restart')} options={RESTART_POLICIES.map((value) => ({ value, label: i18n.t(`container.restart.${value}`) }))} />
        </Stack>
      </Disclosure>
    </>
  );
}
