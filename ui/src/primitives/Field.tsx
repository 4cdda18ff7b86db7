import { useId, type ComponentProps, type ReactNode } from 'react';

import styles from './Field.module.css';

interface FieldProps extends Omit<ComponentProps<'input'>, 'className' | 'id' | 'onChange' | 'value'> {
  label: string;
  value: string;
  onValue: (value: string) => void;
  hint?: string | undefined;
  /** What is wrong with the value; told once it is there. */
  problem?: string | undefined;
  /** What is offered as one types. */
  offered?: readonly string[];
  /** Another way to fill it in. */
  beside?: ReactNode;
}

/** A labelled line of input, with a hint or what is wrong beneath it. */
export function Field({ label, value, onValue, hint, problem, offered = [], beside, ...rest }: FieldProps) {
  const id = useId();
  const below = problem ?? hint;
  return (
    <div className={styles.field} data-beside={beside === undefined ? undefined : true}>
      <label htmlFor={id}>{label}</label>
      <input
        {...rest}
        id={id}
        value={value}
        spellCheck={false}
        autoComplete="off"
        aria-invalid={problem !== undefined}
        aria-describedby={below === undefined ? undefined : `${id}-below`}
        list={offered.length > 0 ? `${id}-offered` : undefined}
        onChange={(event) => onValue(event.target.value)}
      />
      {beside}
      {offered.length > 0 && (
        <datalist id={`${id}-offered`}>
          {offered.map((one) => (
            <option key={one} value={one} />
          ))}
        </datalist>
      )}
      {below !== undefined && (
        <small id={`${id}-below`} data-problem={problem !== undefined}>
          {below}
        </small>
      )}
    </div>
  );
}

interface LinesProps {
  label: string;
  value: string;
  onValue: (value: string) => void;
  hint: string;
  problem?: string | undefined;
  /** Whether a program reads it: every blank counts, and no line is broken. */
  isCode?: boolean;
}

/** A labelled field for several lines. */
export function Lines({ label, value, onValue, hint, problem, isCode = false }: LinesProps) {
  const id = useId();
  return (
    <div className={styles.field}>
      <label htmlFor={id}>{label}</label>
      <textarea
        id={id}
        rows={isCode ? 10 : 6}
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

interface CheckProps {
  label: string;
  checked: boolean;
  onCheck: (checked: boolean) => void;
  disabled?: boolean;
  /** Such as why it cannot be changed. */
  hint?: string | undefined;
}

/** A yes or a no, with its label behind it. */
export function Check({ label, checked, onCheck, disabled = false, hint }: CheckProps) {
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

interface ChoiceProps {
  label: string;
  value: string;
  options: readonly { readonly value: string; readonly label: string }[];
  onValue: (value: string) => void;
  hint?: string | undefined;
  problem?: string | undefined;
}

/** A labelled choice among a few. */
export function Choice({ label, value, options, onValue, hint, problem }: ChoiceProps) {
  const id = useId();
  const below = problem ?? hint;
  return (
    <div className={styles.field}>
      <label htmlFor={id}>{label}</label>
      <select
        id={id}
        value={value}
        aria-invalid={problem !== undefined}
        aria-describedby={below === undefined ? undefined : `${id}-below`}
        onChange={(event) => onValue(event.target.value)}
      >
        {options.map((option) => (
          <option key={option.value} value={option.value}>
            {option.label}
          </option>
        ))}
      </select>
      {below !== undefined && (
        <small id={`${id}-below`} data-problem={problem === undefined ? undefined : true}>
          {below}
        </small>
      )}
    </div>
  );
}
