// Controls that narrow down or switch what a page shows.

import { useId, type Ref } from 'react';

import styles from './Filters.module.css';
import { Icon } from './Icon';

interface FilterFieldProps {
  /** Accessible name and placeholder. */
  label: string;
  value: string;
  onChange: (value: string) => void;
  ref?: Ref<HTMLInputElement>;
}

/** A search field that filters a table. */
export function FilterField({ label, value, onChange, ref }: FilterFieldProps) {
  return (
    <label className={styles.field}>
      <Icon name="search" size={14} />
      <input
        ref={ref}
        type="search"
        aria-label={label}
        placeholder={label}
        spellCheck={false}
        value={value}
        onChange={(event) => onChange(event.target.value)}
      />
    </label>
  );
}

interface SegmentedControlProps<Id extends string> {
  label: string;
  options: readonly { readonly id: Id; readonly label: string }[];
  selected: Id;
  onSelect: (id: Id) => void;
}

/** A choice among a few short options, as a radio group. */
export function SegmentedControl<Id extends string>({ label, options, selected, onSelect }: SegmentedControlProps<Id>) {
  const name = useId();
  return (
    <div role="radiogroup" aria-label={label} className={styles.segments}>
      {options.map((option) => (
        <label key={option.id}>
          <input type="radio" name={name} checked={option.id === selected} onChange={() => onSelect(option.id)} />
          {option.label}
        </label>
      ))}
    </div>
  );
}
