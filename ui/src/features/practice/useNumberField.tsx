import { useState, type ReactNode } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { Field } from '../../primitives/Field';

interface NumberField {
  /** The number entered, in units of 1 / `scale`. It is 0 while the input is invalid. */
  readonly value: number;
  readonly isValid: boolean;
  readonly element: ReactNode;
}

interface Options {
  readonly hint?: string;
  /** Accepts decimals. */
  readonly isDecimal?: boolean;
  /** The number of value units in one displayed unit. The value is then rounded. */
  readonly scale?: number;
}

/** A field in GiB for a value in MiB. */
export const IN_GIB: Options = { isDecimal: true, scale: 1024 };

/** Six digits at most, so that every value fits the simulator's 32-bit integers. It checks the ranges itself. */
const INTEGER = /^\d{1,6}$/;
const DECIMAL = /^\d{1,6}(\.\d{1,3})?$/;

/** Holds the state of an input for a non-negative number. */
export function useNumberField(label: string, initial: number, { hint, isDecimal = false, scale }: Options = {}): NumberField {
  const i18n = useI18n();
  const [text, setText] = useState(String(Number((initial / (scale ?? 1)).toFixed(3))));
  // Chinese input methods produce full-width digits.
  const normalized = text.normalize('NFKC').trim();
  const isValid = (isDecimal ? DECIMAL : INTEGER).test(normalized);
  const number = isValid ? Number(normalized) : 0;
  const problem = isValid ? undefined : i18n.t(isDecimal ? 'practice.form.decimal' : 'practice.form.integer');
  return {
    value: scale === undefined ? number : Math.round(number * scale),
    isValid,
    element: <Field label={label} value={text} onValue={setText} inputMode={isDecimal ? 'decimal' : 'numeric'} hint={hint} problem={problem} />,
  };
}

export function areValid(...fields: readonly NumberField[]): boolean {
  return fields.every(({ isValid }) => isValid);
}
