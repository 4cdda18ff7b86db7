import type { BackupSelection, Instance } from '../../api/generated/contract';
import { setIncluded } from '../../domain/backups';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Select } from '../../primitives/Field';
import styles from './Backups.module.css';

interface BackupSelectionFieldProps {
  /** The instances to choose from. */
  instances: readonly Instance[];
  /** Undefined selects all instances, including future ones. */
  selection: BackupSelection | undefined;
  onChange: (selection: BackupSelection | undefined) => void;
}

/** Selects which instances are backed up: all of them, or individual instances and groups. */
export function BackupSelectionField({ instances, selection, onChange }: BackupSelectionFieldProps) {
  const i18n = useI18n();
  const withDisks = instances.filter(({ spec, rehearsal }) => spec.disks.length > 0 && !rehearsal);
  const groups = [...new Set([...withDisks.flatMap(({ spec }) => spec.placement?.group ?? []), ...(selection?.groups ?? [])])].sort();
  return (
    <>
      <Select
        label={i18n.t('backups.which')}
        value={selection ? 'some' : 'all'}
        options={[
          { value: 'all', label: i18n.t('backups.which.all') },
          { value: 'some', label: i18n.t('backups.which.some') },
        ]}
        onValue={(value) => onChange(value === 'all' ? undefined : { instances: withDisks.map(({ id }) => id), groups: [] })}
      />
      {selection && (
        <div className={styles.chosen}>
          {groups.map((group) => (
            <Checkbox
              key={`group ${group}`}
              label={i18n.t('backups.which.group', { group })}
              checked={selection.groups.includes(group)}
              onCheck={(isSelected) => onChange({ ...selection, groups: setIncluded(selection.groups, group, isSelected) })}
            />
          ))}
          {withDisks.map(({ id, spec }) => {
            const isInSelectedGroup = selection.groups.includes(spec.placement?.group ?? '');
            return (
              <Checkbox
                key={id}
                label={spec.name}
                checked={isInSelectedGroup || selection.instances.includes(id)}
                disabled={isInSelectedGroup}
                onCheck={(isSelected) => onChange({ ...selection, instances: setIncluded(selection.instances, id, isSelected) })}
              />
            );
          })}
        </div>
      )}
    </>
  );
}
