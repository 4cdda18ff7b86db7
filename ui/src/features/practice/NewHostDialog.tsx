import { useState } from 'react';

import type { HostConfig } from '../../api/generated/practice';
import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';
import { usePractice } from '../../session/usePractice';
import { ActionForm } from './ActionForm';
import { unusedName } from './names';
import { areValid, IN_GIB, useNumberField } from './useNumberField';

const FIRST_HOST: Omit<HostConfig, 'name'> = { threads: 8, memory_mib: 16_384, disk_mib: 512_000, idle_watts: 60, full_watts: 180 };

/** Adds a simulated host. It starts out like the newest one. */
export function NewHostDialog() {
  const i18n = useI18n();
  const { hosts } = usePractice().store.getState().snapshot;
  const model = hosts.at(-1)?.config ?? FIRST_HOST;
  const [name, setName] = useState(
    unusedName(
      'host',
      hosts.map(({ config }) => config.name),
      hosts.length + 1,
    ),
  );
  const threads = useNumberField(i18n.t('practice.field.threads'), model.threads);
  const memory = useNumberField(i18n.t('practice.form.memory'), model.memory_mib, IN_GIB);
  const disk = useNumberField(i18n.t('practice.form.disk'), model.disk_mib, IN_GIB);
  const idle = useNumberField(i18n.t('practice.field.idle_watts'), model.idle_watts, { isDecimal: true });
  const full = useNumberField(i18n.t('practice.field.full_watts'), model.full_watts, { isDecimal: true });
  const host = { name: name.trim(), threads: threads.value, memory_mib: memory.value, disk_mib: disk.value, idle_watts: idle.value, full_watts: full.value };
  return (
    <ActionForm
      title={i18n.t('practice.host.new')}
      subtitle={i18n.t('practice.host.new.line')}
      submitLabel={i18n.t('map.add')}
      action={areValid(threads, memory, disk, idle, full) && { kind: 'add_host', host }}
    >
      <Field label={i18n.t('practice.form.name')} value={name} onValue={setName} />
      {threads.element}
      {memory.element}
      {disk.element}
      {idle.element}
      {full.element}
    </ActionForm>
  );
}
