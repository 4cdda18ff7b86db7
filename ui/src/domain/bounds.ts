// Range checks shared by forms.

import type { Bounds } from '../api/generated/contract';
import type { Message } from './message';
import { parseInteger } from './userInput';

export const VLAN_BOUNDS: Bounds = { min: 1, max: 4094 };

export function isWithin(value: number | undefined, { min, max }: Bounds): value is number {
  return value !== undefined && value >= min && value <= max;
}

/** Returns the validation error for an integer field, if any. */
export function validateInteger(text: string, bounds: Bounds): Message | undefined {
  return isWithin(parseInteger(text), bounds) ? undefined : { key: 'start.number.bad', values: { ...bounds } };
}
