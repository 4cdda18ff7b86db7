import { useState } from 'react';

import type { BackupRetention } from '../../api/generated/contract';
import { matchRetentionPreset, replaceRetention, RETENTION_COUNTS, RETENTION_PRESETS, type RetentionPreset } from '../../domain/backups';
import { useI18n } from '../../i18n/useI18n';
import { Field, Select } from '../../primitives/Field';
import styles from './Backups.module.css';

const COUNT_MAX = 1000;

/** Selects a retention preset, or takes each count. */
export function RetentionField({ value, onChange }: { value: BackupRetention; onChange: (retention: BackupRetention) => void }) {
  const i18n = useI18n();
  const [stored] = useState(value);
  const [choice, setChoice] = useState<RetentionPreset | 'custom'>(matchRetentionPreset(value) ?? 'custom');
  const choices = [...(Object.keys(RETENTION_PRESETS) as RetentionPreset[]), 'custom'] as const;
  const keepsNothing = RETENTION_COUNTS.every((count) => (value[count] ?? 0) === 0);

  const choose = (chosen: RetentionPreset | 'custom') => {
    setChoice(chosen);
    if (chosen !== 'custom') onChange(replaceRetention(stored, RETENTION_PRESETS[chosen]));
  };
  return (
    <>
      <Select
        label={i18n.t('backups.retention')}
        value={choice}
        options={choices.map((option) => ({ value: option, label: i18n.t(`backups.retention.${option}`) }))}
        hint={choice === 'custom' ? i18n.t('backups.retention.custom.hint') : undefined}
        problem={keepsNothing ? i18n.t('backups.retention.nothing') : undefined}
        onValue={(chosen) => choose(chosen as RetentionPreset | 'custom')}
      />
      {choice === 'custom' && (
        <div className={styles.counts}>
          {RETENTION_COUNTS.map((count) => (
            <Field
              key={count}
              label={i18n.t(`backups.retention.count.${count}`)}
              inputMode="numeric"
              value={String(value[count] ?? 0)}
              onValue={(text) => onChange(replaceRetention(stored, { ...value, [count]: Math.min(Number(text.replace(/\D/g, '')), COUNT_MAX) }))}
            />
          ))}
        </div>
      )}
    </>
  );
}
