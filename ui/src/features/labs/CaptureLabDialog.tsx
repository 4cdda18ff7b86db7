import { useState } from 'react';

import { formatNameList } from '../../domain/displayNames';
import { toInstanceName } from '../../domain/instanceNames';
import { useI18n } from '../../i18n/useI18n';
import { Field, Select } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { RequestDialog } from './RequestDialog';

const NAME_CHARS_MAX = 24;
const TITLE_CHARS_MAX = 200;

/** Saves the instances of a group as a lab. */
export function CaptureLabDialog({ host, ...dialog }: { host: string; onDone: () => void; onClose: () => void }) {
  const session = useSession();
  const i18n = useI18n();
  const byHost = session.pool(({ pool }) => pool.instances);
  const [chosenGroup, setChosenGroup] = useState('');
  const [typedName, setTypedName] = useState<string>();
  const [title, setTitle] = useState('');

  const instances = [...byHost.values()].flat();
  const groups = [...new Set(instances.flatMap(({ spec }) => spec.placement?.group ?? []))].toSorted();
  const group = groups.includes(chosenGroup) ? chosenGroup : groups[0];
  const members = instances.filter(({ spec }) => group !== undefined && spec.placement?.group === group).map(({ spec }) => spec.name);
  const nameText = typedName ?? group?.slice(0, NAME_CHARS_MAX) ?? '';
  const name = toInstanceName(nameText);

  const nameReason = name === '' ? i18n.t('lab.name.missing') : undefined;
  return (
    <RequestDialog
      title={i18n.t('labs.capture')}
      subtitle={i18n.t('labs.capture.line')}
      submitLabel={i18n.t('labs.capture')}
      disabledReason={group === undefined ? i18n.t('labs.capture.no_group') : nameReason}
      request={() => session.platform.call('capture_lab', { host, name, request: { group: group ?? '', title } })}
      {...dialog}
    >
      <Select
        label={i18n.t('labs.capture.group')}
        hint={group === undefined ? i18n.t('labs.capture.no_group') : formatNameList(members, i18n)}
        value={group ?? ''}
        options={groups.map((value) => ({ value, label: value }))}
        onValue={setChosenGroup}
      />
      <Field
        autoCapitalize="none"
        maxLength={NAME_CHARS_MAX}
        label={i18n.t('portal.name')}
        hint={i18n.t('lab.name.hint')}
        value={nameText}
        onValue={setTypedName}
      />
      <Field maxLength={TITLE_CHARS_MAX} label={i18n.t('labs.capture.title')} value={title} onValue={setTitle} />
      <Notice tone="warn">{i18n.t('labs.capture.secrets')}</Notice>
    </RequestDialog>
  );
}
