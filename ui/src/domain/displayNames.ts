// Display names for hosts, instances and templates.

import type { Instance, HostAddress, PoolHost, Template } from '../api/generated/contract';
import type { I18n } from '../i18n/useI18n';
import { formatList } from './format';

/** A host's display name. The local host is shown as `thisComputer`, the translation of "This computer". */
export function hostDisplayName(host: Pick<PoolHost, 'name' | 'address'>, thisComputer: string): string {
  return host.address.kind === 'local' ? thisComputer : host.name;
}

/** Returns functions that name a host. "This computer" is lower case within a sentence. */
export function createHostNamer(i18n: Pick<I18n, 't'>) {
  return {
    /** On its own. */
    title: (host: Pick<PoolHost, 'name' | 'address'>) => hostDisplayName(host, i18n.t('host.this_computer')),
    /** Within a sentence. */
    within: (host: Pick<PoolHost, 'name' | 'address'>) => hostDisplayName(host, i18n.t('host.this_computer.within')),
  };
}

/** This computer's host name, as activity entries and errors refer to it. Undefined before the first pool snapshot. */
export function findLocalHostName(hosts: ReadonlyMap<string, Pick<PoolHost, 'name' | 'address'>>): string | undefined {
  for (const host of hosts.values()) if (host.address.kind === 'local') return host.name;
  return undefined;
}

/**
 * Returns functions that display a host name from an activity entry or error. Names are unique within a pool, so
 * `localHostName` can only mean this computer.
 */
export function createHostNameFormatter(localHostName: string | undefined, i18n: Pick<I18n, 't'>) {
  return {
    /** On its own or at the start of a sentence. */
    title: (name: string) => (name === localHostName ? i18n.t('host.this_computer') : name),
    /** Within a sentence. */
    within: (name: string) => (name === localHostName ? i18n.t('host.this_computer.within') : name),
  };
}

/** Formats an SSH address as it would be typed: "admin@atlas:2222". */
export function formatSshTarget(address: Extract<HostAddress, { kind: 'ssh' }>): string {
  const user = address.user === null ? '' : `${address.user}@`;
  const port = address.port === null ? '' : `:${String(address.port)}`;
  return `${user}${address.host}${port}`;
}

/** A host's address on its network: the address this app connects to if the host owns it, otherwise its first. */
export function hostLanAddress({ address, host }: PoolHost): string | undefined {
  const addresses = host?.addresses ?? [];
  return address.kind === 'ssh' && addresses.includes(address.host) ? address.host : addresses[0];
}

/** A template's title: its own, its catalogue image's or a translated one, falling back to its id. */
export function templateDisplayTitle(template: Pick<Template, 'id' | 'title' | 'catalogue'>, i18n: Pick<I18n, 'find'>): string {
  return template.title ?? template.catalogue?.title ?? i18n.find(`template.${template.id}.title`) ?? template.id;
}

/** Names beyond this limit are counted instead of listed. */
const MAX_LISTED_NAMES = 6;

/** Formats a list of names, abbreviating a long one with a count of the rest. */
export function formatNameList(names: readonly string[], i18n: Pick<I18n, 't' | 'locale'>): string {
  const omitted = names.length - MAX_LISTED_NAMES;
  return formatList([...names.slice(0, MAX_LISTED_NAMES), ...(omitted > 0 ? [i18n.t('plan.left.others', { count: omitted })] : [])], i18n.locale);
}

/** The final segment of a name, which distinguishes similar names: `-17` in `student-linux-17`. */
const NAME_SUFFIX = /[-_. ][^-_. ]{1,8}$/u;
/** Suffix length for a name without such a segment. */
const FALLBACK_SUFFIX_LENGTH = 4;
/** Shorter names are not split. */
const MIN_SPLIT_LENGTH = 8;

/** Splits a name into a prefix that may be truncated and a suffix that stays visible. */
export function splitNameSuffix(name: string): readonly [string, string] {
  if (name.length < MIN_SPLIT_LENGTH) return [name, ''];
  const suffixStart = name.search(NAME_SUFFIX);
  const splitIndex = suffixStart > 0 ? suffixStart : name.length - FALLBACK_SUFFIX_LENGTH;
  return [name.slice(0, splitIndex), name.slice(splitIndex)];
}

/**
 * An instance's label: its note (such as a student's name) if it has one, otherwise its name. A note in
 * `duplicateNotes` is ambiguous and is shown with the name. The note of an orphan or of a copy in a rehearsal is
 * ignored, because it describes the original instance.
 */
export function instanceLabel(
  { spec, left_of: leftOf, rehearsal }: Pick<Instance, 'spec' | 'left_of' | 'rehearsal'>,
  duplicateNotes: readonly string[],
): string {
  if (spec.note === undefined || leftOf !== undefined || rehearsal) return spec.name;
  return duplicateNotes.includes(spec.note) ? formatNameWithNote(spec) : spec.note;
}

/** Formats an instance's name with its note in parentheses, full-width ones for a Chinese note. */
export function formatNameWithNote({ name, note }: { readonly name: string; readonly note?: string }): string {
  if (note === undefined) return name;
  return /\p{Script=Han}/u.test(note) ? `${name}（${note}）` : `${name} (${note})`;
}

const INSTANCE_NAME_PATTERN = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

/** Whether a host accepts this as an instance name (an RFC 1123 host name label). */
export function isInstanceName(name: string): boolean {
  return INSTANCE_NAME_PATTERN.test(name);
}
