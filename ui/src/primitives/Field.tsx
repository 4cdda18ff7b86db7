// Labelled form controls: text input, text area, checkbox and select.

import { useId, type ComponentProps, type ReactNode } from 'react';

import styles from './Field.module.css';

interface FieldProps extends Omit<ComponentProps<'input'>, 'className' | 'id' | 'onChange' | 'value'> {
  label: string;
  value: string;
  onValue: (value: string) => void;
  hint?: string | undefined;
  /** Validation error, shown in place of the hint. */
  problem?: string | undefined;
  /** Autocomplete suggestions. */
  suggestions?: readonly string[];
  /** A control next to the input, such as a file picker button. */
  accessory?: ReactNode;
}

/** A labelled text input, with a hint or validation error below it. */
export function Field({ label, value, onValue, hint, problem, suggestions = [], accessory, ...rest }: FieldProps) {
  const id = useId();
  const description = problem ?? hint;
  return (
    <div className={styles.field} data-beside={accessory === undefined ? undefined : true}>
      <label htmlFor={id}>{label}</label>
      <input
        {...rest}
        id={id}
        value={value}
        spellCheck={false}
        autoComplete={rest.autoComplete ?? 'off'}
        aria-invalid={problem !== undefined}
        aria-describedby={description === undefined ? undefined : `${id}-below`}
        list={suggestions.length > 0 ? `${id}-offered` : undefined}
        onChange={(event) => onValue(event.target.value)}
      />
      {accessory}
      {suggestions.length > 0 && (
        <datalist id={`${id}-offered`}>
          {suggestions.map((suggestion) => (
            <option key={suggestion} value={suggestion} />
          ))}
        </datalist>
      )}
      {description !== undefined && (
        <small id={`${id}-below`} data-problem={problem !== undefined}>
          {description}
        </small>
      )}
    </div>
  );
}

interface TextAreaProps {
  label: string;
  value: string;
  onValue: (value: string) => void;
  hint: string;
  problem?: string | undefined;
  /** Styles the text as code: whitespace is significant and lines do not wrap. */
  isCode?: boolean;
  rows?: number;
}

/** A labelled multi-line text input. */
export function TextArea({ label, value, onValue, hint, problem, isCode = false, rows = isCode ? 10 : 6 }: TextAreaProps) {
  const id = useId();
  return (
    <div className={styles.field}>
      <label htmlFor={id}>{label}</label>
      <textarea
        id={id}
        rows={rows}
        data-code={isCode}
        value={value}
        spellCheck={false}
        aria-invalid={problem !== undefined}
        aria-describedby={`${id}-below`}
        onChange={(event) => onValue(event.target.value)}
      />
      <small id={`${id}-below`} data-problem={problem !== undefined}>
        {problem ?? hint}
      </small>
    </div>
  );
}

interface CheckboxProps {
  label: string;
  checked: boolean;
  onCheck: (checked: boolean) => void;
  disabled?: boolean;
  /** Secondary text, such as the reason why the checkbox is disabled. */
  hint?: string | undefined;
}

/** A checkbox followed by its label. */
export function Checkbox({ label, checked, onCheck, disabled = false, hint }: CheckboxProps) {
  return (
    <label className={styles.check}>
      <input type="checkbox" checked={checked} disabled={disabled} onChange={(event) => onCheck(event.target.checked)} />
      <span>
        {label}
        {hint !== undefined && <small>{hint}</small>}
      </span>
    </label>
  );
}

interface SelectProps {
  label: string;
  value: string;
  options: readonly { readonly value: string; readonly label: string; readonly disabled?: boolean }[];
  onValue: (value: string) => void;
  hint?: string | undefined;
  problem?: string | undefined;
}

/** A labelled drop-down list. */
export function Select({ label, value, options, onValue, hint, problem }: SelectProps) {
  const id = useId();
  const description = problem ?? hint;
  return (
    <div className={styles.field}>
      <label htmlFor={id}>{label}</label>
      <select
        id={id}
        value={value}
        aria-invalid={problem !== undefined}
        aria-describedby={description === undefined ? undefined : `${id}-below`}
        onChange={(event) => onValue(event.target.value)}
      >
        {options.map((option) => (
          <option key={option.value} value={option.value} disabled={option.disabled}>
            {option.label}
          </option>
        ))}
      </select>
      {description !== undefined && (
        <small id={`${id}-below`} data-problem={problem === undefined ? undefined : true}>
          {description}
        </small>
      )}
    </div>
  );
}
