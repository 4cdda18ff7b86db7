import { isInstanceName } from './naming';

/** Letters that lose more than a mark on the way to a–z, as people of those languages write them without their keys. */
const SPELLED: Readonly<Record<string, string>> = {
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

/** The longest name that a host accepts. */
const LENGTH_MAX = 63;

/** What somebody typed, as an instance can be called: "Büro Ablage" is `buero-ablage`. Empty where nothing of it can be kept. */
export function calledLike(typed: string): string {
  const spelled = typed
    .normalize('NFC')
    .toLowerCase()
    .replace(/\p{Letter}/gu, (letter) => SPELLED[letter] ?? letter);
  return spelled
    .normalize('NFKD')
    .replace(/\p{Mark}|['’]/gu, '')
    .replace(/[^a-z0-9]+/g, '-')
    .slice(0, LENGTH_MAX)
    .replace(/^-|-$/g, '');
}

/** `count` names after one prefix, each with as many digits as the last one needs: `web-01` to `web-30`. What is taken is left out. */
export function numbered(prefix: string, count: number, taken: ReadonlySet<string>): readonly string[] {
  for (let digits = count < 10 ? 1 : String(count).length; ; digits += 1) {
    const names: string[] = [];
    for (let number = 1; number < 10 ** digits && names.length < count; number += 1) {
      const end = `-${String(number).padStart(digits, '0')}`;
      const name = `${prefix.slice(0, LENGTH_MAX - end.length).replace(/-$/, '')}${end}`;
      if (!taken.has(name)) names.push(name);
    }
    if (names.length === count) return names;
  }
}

/** What a copy of an instance is called where nobody says otherwise: `web-copy`, or the next free one of `web-copy-2`, `web-copy-3`, … */
export function copyOf(name: string, taken: ReadonlySet<string>): string {
  return free(ended(name, '-copy'), (one) => taken.has(one));
}

function free(name: string, isTaken: (name: string) => boolean): string {
  let found = name;
  for (let number = 2; isTaken(found); number += 1) found = ended(name, `-${String(number)}`);
  return found;
}

/** A name with an ending, for which the name gives way where both are too long. */
function ended(name: string, end: string): string {
  return `${name.slice(0, LENGTH_MAX - end.length)}${end}`;
}

/** A name of a list, as it was typed and as the instance will be called. */
export interface Listed {
  readonly typed: string;
  readonly name: string;
  /** Why it is called otherwise; undefined where it is not. */
  readonly why: 'letters' | 'twice' | 'taken' | undefined;
}

/**
 * A pasted list of names: between line ends, commas and semicolons in any mix, or else between blanks. Each gets a name that is valid and
 * its own; what nothing can be kept of is numbered after `prefix`.
 */
export function namesIn(text: string, prefix: string, taken: ReadonlySet<string>): readonly Listed[] {
  const used = new Set<string>();
  const seen = new Set<string>();
  const parts = partsOf(text);
  const isNameless = (typed: string) => !isInstanceName(typed) && calledLike(typed) === '';
  const numbers = numbered(prefix, parts.filter(isNameless).length, taken)[Symbol.iterator]();
  return parts.map((typed): Listed => {
    const like = isInstanceName(typed) ? typed : calledLike(typed);
    const wanted = like === '' ? (numbers.next().value ?? prefix) : like;
    // Two people of one name are told apart by their servers' names alone.
    const clash = used.has(wanted) || seen.has(typed) ? 'twice' : taken.has(wanted) ? 'taken' : undefined;
    seen.add(typed);
    const name = free(wanted, (one) => used.has(one) || taken.has(one));
    used.add(name);
    return { typed, name, why: clash ?? (name === typed ? undefined : 'letters') };
  });
}

/** What is kept of a typed name that an instance cannot have; empty where its own name says it all. */
export function noteOf({ typed, why }: Listed): string {
  return why === undefined ? '' : typed.slice(0, 100);
}

/** "Lovelace, Ada", as registers have it. Chinese names are not written so. */
const SURNAME_FIRST = /^[^,;，；、\p{Script=Han}]+[,;][^,;，；、\p{Script=Han}]+$/u;

function partsOf(text: string): readonly string[] {
  const lines = split(text, /[\r\n]/);
  // A tab within one of several lines parts the cells of a table's row, which is about one person.
  if (lines.length > 1) return lines.every((line) => SURNAME_FIRST.test(line)) ? lines : split(text, /[\r\n,;，；、]/);
  const marks = /[,;，；、\t]/;
  return split(text, marks.test(text.trim()) ? marks : /\s/);
}

function split(text: string, between: RegExp): readonly string[] {
  return text
    .split(between)
    .map((part) => part.trim())
    .filter((part) => part !== '');
}
