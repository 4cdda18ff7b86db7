import type { Mib } from '../api/generated/contract';

const UNITS = ['MiB', 'GiB', 'TiB', 'PiB'] as const;

/** Cut, never rounded up: a machine must not seem to have more left than it has. */
function scaled(mib: Mib, unit: number): number {
  return Math.floor((mib * 10) / 1024 ** unit) / 10;
}

function unitOf(mib: Mib): number {
  let unit = 0;
  while (unit < UNITS.length - 1 && mib >= 1024 ** (unit + 1)) unit += 1;
  return unit;
}

const FORMATTERS = new Map<string, Intl.NumberFormat>();

/** A formatter costs more to make than to use a thousand times, and a large pool asks thousands of times. */
function formatter(locale: string, options: Intl.NumberFormatOptions): Intl.NumberFormat {
  const key = locale + JSON.stringify(options);
  const known = FORMATTERS.get(key);
  if (known) return known;
  const made = new Intl.NumberFormat(locale, options);
  FORMATTERS.set(key, made);
  return made;
}

function number(value: number, locale: string): string {
  return formatter(locale, { maximumFractionDigits: 1 }).format(value);
}

/** A size for people: "512 MiB", "2.5 GiB", "64 GiB". */
export function formatMib(mib: Mib, locale = 'en'): string {
  const unit = unitOf(mib);
  return `${number(scaled(mib, unit), locale)} ${UNITS[unit] ?? 'MiB'}`;
}

/** A part and its whole, the unit of both said once where it is the same: "74" and "128 GiB". */
export function formatPart(part: Mib, whole: Mib, locale = 'en'): { part: string; whole: string } {
  const unit = unitOf(whole);
  const inWholesUnit = scaled(part, unit);
  // "0.1 of 24 GiB" says less than "128 MiB of 24 GiB".
  const fits = part === 0 || inWholesUnit >= 1;
  return {
    part: fits ? number(inWholesUnit, locale) : formatMib(part, locale),
    whole: formatMib(whole, locale),
  };
}

/** A quantity and what it becomes, the unit said once where it is the same: "128" and "256 MiB", "0" and "1 GiB". */
export function formatChange(before: Mib, after: Mib, locale = 'en'): { part: string; after: string } {
  const [from, to] = [formatMib(before, locale), formatMib(after, locale)];
  const [amount = from, unit] = from.split(' ');
  return { part: before === 0 || to.endsWith(` ${unit ?? ''}`) ? amount : from, after: to };
}

/** A share of a whole, 0..=1, as a whole percentage: "34%". */
export function formatShare(share: number, locale = 'en'): string {
  return formatter(locale, { style: 'percent', maximumFractionDigits: 0 }).format(share);
}

/** A term's weight, 0..=1, fine enough to multiply by: "2.4%". */
export function formatWeight(weight: number, locale = 'en'): string {
  return formatter(locale, { style: 'percent', minimumFractionDigits: 1, maximumFractionDigits: 1 }).format(weight);
}

/** A score or one of its terms, 0..=1, as points out of 100: "87.6". Machines that are much alike differ in the last digit. */
export function formatScore(score: number, locale = 'en'): string {
  return formatter(locale, { minimumFractionDigits: 1, maximumFractionDigits: 1 }).format(score * 100);
}

/** How often something happens in a second: 0.4, 3.2, 120. */
export function formatRate(perSecond: number, locale = 'en'): string {
  return new Intl.NumberFormat(locale, { maximumFractionDigits: perSecond < 10 ? 1 : 0 }).format(perSecond);
}

/** A difference of scores in points, with its sign: "+5.0", "−12.3". */
export function formatSigned(difference: number, locale = 'en'): string {
  return formatter(locale, { minimumFractionDigits: 1, maximumFractionDigits: 1, signDisplay: 'exceptZero' })
    .format(difference * 100)
    .replace('-', '−');
}

/** Words in a row: "the load stays more even, and it stays calmer". Chinese ones stand apart from Latin letters: "atlas、borea 和 cygnus". */
export function formatList(words: readonly string[], locale = 'en'): string {
  const parts = new Intl.ListFormat(locale, { style: 'long', type: 'conjunction' }).formatToParts(words);
  const isLatin = (letter: string | undefined) => letter !== undefined && /[\p{Script=Latin}\d]/u.test(letter);
  return parts
    .map(({ type, value }, at) => {
      if (type === 'element' || !/^\p{Script=Han}+$/u.test(value)) return value;
      const before = isLatin(parts[at - 1]?.value.at(-1)) ? ' ' : '';
      return `${before}${value}${isLatin(parts[at + 1]?.value.at(0)) ? ' ' : ''}`;
    })
    .join('');
}

type DurationUnit = 'second' | 'minute' | 'hour' | 'day';

const STEPS: readonly (readonly [DurationUnit, number])[] = [
  ['day', 86_400],
  ['hour', 3_600],
  ['minute', 60],
];

/** The units' symbols, the same in every language that has no character of its own for them. */
const SYMBOLS: Readonly<Record<string, string>> = { second: 's', minute: 'min', hour: 'h' };

/** A duration in its largest whole unit: "0.4 s", "12 s", "5 min", "41 days". Tenths of a second below ten. */
export function formatDuration(ms: number, locale = 'en'): string {
  const seconds = Math.max(0, ms) / 1000;
  const [unit, length] = STEPS.find(([, step]) => seconds >= step) ?? (['second', 1] as const);
  return inUnit(seconds / length, unit, unit === 'second' && seconds < 10 ? 1 : 0, locale);
}

/** How long something took, where that is measured: "3.7 s", "1 min 30 s". */
export function formatTook(ms: number, locale = 'en'): string {
  const seconds = Math.floor(ms / 1000) % 60;
  const whole = formatDuration(ms, locale);
  return ms > 60_000 && ms < 3_600_000 && seconds > 0 ? `${whole} ${inUnit(seconds, 'second', 0, locale)}` : whole;
}

function inUnit(value: number, unit: DurationUnit, decimals: number, locale: string): string {
  const cut = Math.floor(value * 10 ** decimals) / 10 ** decimals;
  const digits = { minimumFractionDigits: decimals, maximumFractionDigits: decimals };
  const symbol = locale.startsWith('zh') ? undefined : SYMBOLS[unit];
  const written = { style: 'unit', unit, unitDisplay: unit === 'day' ? 'long' : 'short', ...digits } as const;
  return symbol === undefined
    ? formatter(locale, written).format(cut).replace(/(?<=\d)(?=\p{Script=Han})/u, ' ')
    : `${formatter(locale, digits).format(cut)} ${symbol}`;
}

/** The time of day: "14:07". */
export function formatClock(at: Date, locale = 'en'): string {
  return new Intl.DateTimeFormat(locale, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' }).format(at);
}

/** A day that is near: "Thu, Dec 24". */
export function formatDay(at: Date, locale = 'en'): string {
  return new Intl.DateTimeFormat(locale, { weekday: 'short', month: 'short', day: 'numeric' }).format(at);
}

/** The date and the time of day, as one writes them beside something that is kept: "Dec 20, 2026, 14:07". */
export function formatDate(at: Date, locale = 'en'): string {
  return new Intl.DateTimeFormat(locale, { dateStyle: 'medium', timeStyle: 'short', hourCycle: 'h23' }).format(at);
}

/** The time of day with seconds and, where it is not today, the date. */
export function formatMoment(at: Date, now: Date, locale = 'en'): string {
  const today = at.toDateString() === now.toDateString();
  return new Intl.DateTimeFormat(locale, {
    ...(today ? {} : { month: 'short', day: 'numeric' }),
    hour: '2-digit',
    minute: '2-digit',
    second: '2-digit',
    hourCycle: 'h23',
  }).format(at);
}

/** How long ago something was: "3 minutes ago". */
export function formatAge(at: Date, now: Date, locale = 'en'): string {
  const seconds = Math.max(0, Math.round((now.getTime() - at.getTime()) / 1000));
  const told = new Intl.RelativeTimeFormat(locale, { numeric: 'always' });
  // "0 seconds ago" is what nobody says.
  if (seconds === 0) return new Intl.RelativeTimeFormat(locale, { numeric: 'auto' }).format(0, 'second');
  if (seconds < 60) return told.format(-seconds, 'second');
  if (seconds < 3600) return told.format(-Math.round(seconds / 60), 'minute');
  if (seconds < 86_400) return told.format(-Math.round(seconds / 3600), 'hour');
  return told.format(-Math.round(seconds / 86_400), 'day');
}
