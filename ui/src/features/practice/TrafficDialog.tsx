import { useState } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { usePractice } from '../../session/usePractice';
import { ActionForm } from './ActionForm';
import { nameOptions } from './names';
import { useNumberField } from './useNumberField';

/** Sets the traffic of a group or service from now on. */
export function TrafficDialog({ initialGroup }: { initialGroup: string | undefined }) {
  const i18n = useI18n();
  const { groups } = usePractice().store.getState().snapshot;
  const initial = groups.find(({ name }) => name === initialGroup) ?? groups[0];
  const [group, setGroup] = useState(initial?.name ?? '');
  const threads = useNumberField(i18n.t('practice.traffic.threads'), initial?.demanded_threads ?? 0, {
    isDecimal: true,
    hint: i18n.t('practice.traffic.threads.hint'),
  });
  return (
    <ActionForm
      title={i18n.t('practice.traffic.set')}
      subtitle={i18n.t('practice.traffic.set.line')}
      submitLabel={i18n.t('practice.traffic.set')}
      action={threads.isValid && { kind: 'set_traffic', group, threads: threads.value }}
    >
      <Select label={i18n.t('practice.traffic.group')} value={group} onValue={setGroup} options={nameOptions(groups.map(({ name }) => name))} />
      {threads.element}
    </ActionForm>
  );
}
