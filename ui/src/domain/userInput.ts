// Parses integers and sizes as users type them, in any locale.

import type { Mib } from '../api/generated/contract';

/** Keyed by the unit's first letter. "10 GB" is read as 10 GiB, which is what users mean for memory and disks. */
const MIB_PER_UNIT: Readonly<Record<string, Mib>> = { m: 1, g: 1024, t: 1024 * 1024 };

/** Parses a non-negative integer, allowing full-width digits and surrounding whitespace. Returns undefined otherwise. */
export function parseInteger(text: string): number | undefined {
  const digits = text.normalize('NFKC').trim();
  return /^\d+$/.test(digits) ? Number(digits) : undefined;
}

/**
 * Parses a size such as "512", "1.000", "1,000", "10 GB" or "2,5 GiB". The default unit is MiB. Returns undefined if
 * the input is invalid or not an integer number of MiB.
 */
export function parseSizeMib(text: string): Mib | undefined {
  const match = /^(\d[\d.,' \u202f]*?)\s*(?:([mgt])(?:i?b)?)?$/i.exec(text.normalize('NFKC').trim());
  const [, numeral = '', unit = 'm'] = match ?? [];
  const number = numeral === '' ? undefined : parseLocalizedNumber(numeral);
  const size = number === undefined ? undefined : number * (MIB_PER_UNIT[unit.toLowerCase()] ?? 1);
  return size !== undefined && Number.isInteger(size) ? size : undefined;
}

/**
 * Separators followed by groups of three digits mark thousands, in any locale; any other single separator is the
 * decimal point.
 */
function parseLocalizedNumber(numeral: string): number | undefined {
  if (/^[1-9]\d{0,2}([.,' \u202f])\d{3}(?:\1\d{3})*$/.test(numeral)) return Number(numeral.replace(/\D/g, ''));
  return /^\d+(?:[.,]\d+)?$/.test(numeral) ? Number(numeral.replace(',', '.')) : undefined;
}
