import { useId } from 'react';

import styles from './Import.module.css';

interface RadioCardsProps<Id extends string> {
  label: string;
  options: readonly { readonly id: Id; readonly label: string; readonly hint: string }[];
  selected: Id;
  onSelect: (id: Id) => void;
  columns: 1 | 2;
}

/** A choice among options that each need a line of explanation. */
export function RadioCards<Id extends string>({ label, options, selected, onSelect, columns }: RadioCardsProps<Id>) {
  const name = useId();
  return (
    <fieldset className={styles.choices} data-columns={columns}>
      <legend>{label}</legend>
      {options.map((option) => (
        <label key={option.id}>
          <input type="radio" name={name} checked={option.id === selected} onChange={() => onSelect(option.id)} />
          {option.label}
          <small>{option.hint}</small>
        </label>
      ))}
    </fieldset>
  );
}
