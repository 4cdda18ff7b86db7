// Reduces words to the terms of the search index, so that "migrating" finds "Migration" and "VM" finds "instance".

import { stemmer } from 'stemmer';

/** The filler words of a question, which say nothing about its subject. */
const STOP_WORDS = new Set('a an and are can do does for from how i in is it me my of on s the to what where why with'.split(' '));

/** Each group starts with the manual's word, followed by those that a reader may know from elsewhere. */
const SYNONYMS = [
  ['instance', 'vm'],
  ['host', 'node'],
  ['pool', 'cluster'],
  ['disk', 'drive', 'hdd'],
  ['memory', 'ram'],
  ['cpu', 'vcpu', 'processor'],
  ['address', 'ip'],
  ['interface', 'nic'],
  ['folder', 'directory'],
  ['snapshot', 'checkpoint'],
  // The stemmer reduces "adding" and "added" to "ad".
  ['add', 'adding'],
  ['delete', 'remove', 'destroy', 'erase'],
  ['grow', 'enlarge', 'expand', 'extend', 'increase'],
  ['reboot', 'restart'],
  ['fixed', 'static', 'permanent', 'reserved'],
  ['lost', 'lose', 'forgot', 'forgotten'],
  ['totp', '2fa', 'mfa'],
  ['email', 'mail', 'smtp'],
] as const;

/** Synonyms of two words, which mean something else apart, and other spellings. */
const PHRASES = [
  [/\bvirtual machines?\b/g, 'instance'],
  [/\bhard (disk|drive)s?\b/g, 'disk'],
  [/\b(dark|light|night) (mode|theme)\b/g, 'theme'],
  [/\btwo.factor\b/g, 'totp'],
  [/\bback(s|ed|ing)? up\b/g, 'backup'],
  [/\blog(s|ged|ging)? in\b/g, 'login'],
  [/\bcloudinit\b/g, 'cloud init'],
] as const;

const TERM_BY_STEM = new Map(SYNONYMS.flatMap(([first, ...others]) => others.map((word) => [stemmer(word), stemmer(first)])));

/** Returns the words of a text in lower case, without stop words unless it has no others. */
export function splitWords(text: string): string[] {
  const reworded = PHRASES.reduce((result, [phrase, word]) => result.replace(phrase, word), text.toLowerCase());
  // An identifier such as MILLPOND_HOST is one word.
  const words = reworded.match(/[\p{L}\p{N}_]+/gu) ?? [];
  const significant = words.filter((word) => !STOP_WORDS.has(word));

  // A query such as "in" is the start of a longer word.
  return significant.length > 0 ? significant : words;
}

/** Like `splitWords`, with the parts of each identifier too, so that "memory" finds `memory_mib`. */
export function listIndexedWords(text: string): string[] {
  return splitWords(text).flatMap((word) => (word.includes('_') ? [word, ...word.split('_').filter(Boolean)] : word));
}

export function termOf(word: string): string {
  const stem = stemmer(word);
  return TERM_BY_STEM.get(stem) ?? stem;
}
