// Derives valid, unique instance names from user input.

import { isInstanceName } from './displayNames';

/** Conventional ASCII spellings of letters for which removing the diacritic is not enough. */
const TRANSLITERATIONS: Readonly<Record<string, string>> = {
  ä: 'ae',
  ö: 'oe',
  ü: 'ue',
  ß: 'ss',
  æ: 'ae',
  œ: 'oe',
  ø: 'oe',
  å: 'aa',
  ł: 'l',
  đ: 'd',
  ð: 'd',
  þ: 'th',
  ı: 'i',
};

/** The longest instance name that a host accepts. */
const MAX_NAME_LENGTH = 63;

/** Converts text to a valid instance name: "Büro Ablage" becomes `buero-ablage`. Empty if no character is usable. */
export function toInstanceName(input: string): string {
  const transliterated = input
    .normalize('NFC')
    .toLowerCase()
    .replace(/\p{Letter}/gu, (letter) => TRANSLITERATIONS[letter] ?? letter);
  return transliterated
    .normalize('NFKD')
    .replace(/\p{Mark}|['’]/gu, '')
    .replace(/[^a-z0-9]+/g, '-')
    .slice(0, MAX_NAME_LENGTH)
    .replace(/^-|-$/g, '');
}

/** Generates `count` names, zero-padded to the width of the last (`web-01` to `web-30`), skipping those in `taken`. */
export function numberedNames(prefix: string, count: number, taken: ReadonlySet<string>): readonly string[] {
  for (let digits = count < 10 ? 1 : String(count).length; ; digits += 1) {
    const names: string[] = [];
    for (let number = 1; number < 10 ** digits && names.length < count; number += 1) {
      const suffix = `-${String(number).padStart(digits, '0')}`;
      const name = `${prefix.slice(0, MAX_NAME_LENGTH - suffix.length).replace(/-$/, '')}${suffix}`;
      if (!taken.has(name)) names.push(name);
    }
    if (names.length === count) return names;
  }
}

/** The default name for a clone: `web-copy`, or the first unused of `web-copy-2`, `web-copy-3` and so on. */
export function defaultCloneName(name: string, taken: ReadonlySet<string>): string {
  return firstUnusedName(withSuffix(name, '-copy'), (candidate) => taken.has(candidate));
}

/** The length to which a host cuts a name before it appends `-restored`. */
const RESTORED_STEM_LENGTH_MAX = 48;

/** The first unused of `web-restored`, `web-restored-2` and so on, which is also how a host resolves a clash. */
export function restoredName(name: string, taken: ReadonlySet<string>): string {
  return firstUnusedName(`${name.slice(0, RESTORED_STEM_LENGTH_MAX)}-restored`, (candidate) => taken.has(candidate));
}

/** Returns `name`, or the first unused of `name-2`, `name-3` and so on. */
export function firstUnusedName(name: string, isTaken: (name: string) => boolean): string {
  let candidate = name;
  for (let number = 2; isTaken(candidate); number += 1) candidate = withSuffix(name, `-${String(number)}`);
  return candidate;
}

/** Appends a suffix, truncating the name if the result would be too long. */
function withSuffix(name: string, suffix: string): string {
  return `${name.slice(0, MAX_NAME_LENGTH - suffix.length)}${suffix}`;
}

/** One entry of a name list: the text entered and the resulting instance name. */
export interface ParsedName {
  readonly typed: string;
  readonly name: string;
  /** Why the name differs from the text entered; undefined if it does not. */
  readonly why: 'letters' | 'twice' | 'taken' | undefined;
}

/**
 * Parses a pasted list of names, separated by any mix of newlines, commas and semicolons, or otherwise by whitespace.
 * Each entry gets a valid, unique name. Entries without a usable character are numbered after `prefix`.
 */
export function parseNameList(text: string, prefix: string, taken: ReadonlySet<string>): readonly ParsedName[] {
  const assigned = new Set<string>();
  const seenEntries = new Set<string>();
  const entries = splitEntries(text);
  const needsFallback = (input: string) => !isInstanceName(input) && toInstanceName(input) === '';
  const fallbackNames = numberedNames(prefix, entries.filter(needsFallback).length, taken)[Symbol.iterator]();
  return entries.map((typed): ParsedName => {
    const normalized = isInstanceName(typed) ? typed : toInstanceName(typed);
    const preferred = normalized === '' ? (fallbackNames.next().value ?? prefix) : normalized;
    // Duplicate entries are distinguishable only by their instance names, so flag them.
    const conflict = assigned.has(preferred) || seenEntries.has(typed) ? 'twice' : taken.has(preferred) ? 'taken' : undefined;
    seenEntries.add(typed);
    const name = firstUnusedName(preferred, (candidate) => assigned.has(candidate) || taken.has(candidate));
    assigned.add(name);
    return { typed, name, why: conflict ?? (name === typed ? undefined : 'letters') };
  });
}

/** The note that preserves the text entered if the instance name differs from it; otherwise empty. */
export function noteForName({ typed, why }: ParsedName): string {
  return why === undefined ? '' : typed.slice(0, 100);
}

/** Matches "Lovelace, Ada", as found in class registers. Chinese names are never written this way. */
const SURNAME_FIRST = /^[^,;，；、\p{Script=Han}]+[,;][^,;，；、\p{Script=Han}]+$/u;

function splitEntries(text: string): readonly string[] {
  const lines = split(text, /[\r\n]/);
  // In multi-line input a tab separates the cells of a spreadsheet row, which all describe one person.
  if (lines.length > 1) return lines.every((line) => SURNAME_FIRST.test(line)) ? lines : split(text, /[\r\n,;，；、]/);
  const separators = /[,;，；、\t]/;
  return split(text, separators.test(text.trim()) ? separators : /\s/);
}

function split(text: string, separator: RegExp): readonly string[] {
  return text
    .split(separator)
    .map((part) => part.trim())
    .filter((part) => part !== '');
}
