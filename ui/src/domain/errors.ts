import type { ApiError, ErrorCode } from '../api/generated/contract';
import type { MessageValues } from './message';

/** Looks a sentence up; undefined where the catalogue has none. */
export interface Catalogue {
  /** The reader's language: errors come with English words of their machine. */
  readonly locale: string;
  readonly find: (key: string, values?: MessageValues) => string | undefined;
}

/** An error for people: what happened, and where there is one what to do about it. */
export interface ErrorWords {
  readonly cause: string;
  readonly remedy: string | undefined;
  /** What the machine said itself, where that is for experts, or not in the reader's language. */
  readonly details: string | undefined;
}

/** The facts that each error's sentences are filled with. A host that leaves one out is quoted in its own words instead. */
const FACTS: Readonly<Record<ErrorCode, readonly string[]>> = {
  malformed_request: [],
  body_too_large: [],
  invalid_name: [],
  out_of_range: ['field', 'value', 'min', 'max'],
  no_such_endpoint: [],
  instance_not_found: [],
  snapshot_not_found: [],
  image_not_found: ['image'],
  image_corrupt: ['image', 'file'],
  image_in_use: ['image', 'instances'],
  no_image: [],
  download_failed: [],
  name_taken: ['name'],
  stale_generation: [],
  conflicting_spec: [],
  wrong_state: ['state'],
  insufficient_memory: ['needed_mib', 'free_mib'],
  insufficient_disk: ['needed_mib', 'free_mib'],
  too_many_vcpus: ['needed', 'threads'],
  no_engine: [],
  placement_rule: [],
  engine_failed: [],
  port_taken: ['port'],
  disk_full: ['path'],
  events_lost: [],
  timed_out: [],
  internal: [],
  unreachable: ['address'],
  host_key_unknown: ['address'],
  host_key_changed: ['address', 'known_hosts_line'],
  authentication_failed: ['user'],
  passphrase_needed: ['path'],
  bad_local_file: ['path'],
  agent_missing: [],
  version_mismatch: ['host', 'desktop'],
  protocol_violation: [],
  machine_not_found: [],
  machine_known: ['name'],
  another_agent: [],
  storage_lost: ['storage'],
  storage_unfit: ['path'],
  storage_in_use: ['storage', 'instances'],
  notification_failed: [],
  power_failed: [],
  link_failed: [],
  no_network: [],
  backup_failed: [],
  copy_failed: [],
  guest_panicked: [],
  may_run_elsewhere: [],
  not_allowed: [],
  storage: [],
  cancelled: [],
  unknown: [],
};

/** Reasons whose sentences need none of their code's facts: an address that is taken lies in no range, and a connection that breaks names none. */
const WITHOUT_FACTS: readonly string[] = ['address_taken', 'broken', 'guarded', 'key_not_kept', 'key_not_enough'];

/** Codes whose English message tells more than the code. */
const TELLS_MORE: readonly ErrorCode[] = [
  'engine_failed',
  'no_image',
  'download_failed',
  'no_engine',
  'placement_rule',
  'internal',
  'malformed_request',
  'bad_local_file',
  'authentication_failed',
  'agent_missing',
  'unreachable',
  'protocol_violation',
  'storage_lost',
  'storage_unfit',
  'notification_failed',
  'power_failed',
  'link_failed',
  'no_network',
  'backup_failed',
  'copy_failed',
  'may_run_elsewhere',
  'not_allowed',
  'storage',
  'unknown',
];

/** What the system says of a broken connection is for experts, whatever their language; so is the list of keys that were tried. */
const FOR_EXPERTS: readonly ErrorCode[] = ['unreachable', 'authentication_failed', 'agent_missing'];

/** An error in the reader's language, from its code and facts; in its host's words where those do not suffice and are understood. */
export function errorWords(error: ApiError, words: Catalogue): ErrorWords {
  const { code, details } = error;
  const readsEnglish = words.locale.startsWith('en');
  const complete = WITHOUT_FACTS.includes(String(details['why'])) || FACTS[code].every((fact) => details[fact] !== undefined);
  // Some codes have several reasons, or are about a field that people fill in: each has a sentence and perhaps a remedy of its own.
  const why = `error.${code}.${String(details['why'] ?? details['field'])}`;
  if (!complete) {
    const remedy = words.find(`${why}.remedy`) ?? words.find(`error.${code}.remedy`);
    const untold = readsEnglish ? undefined : words.find('error.untold');
    return { cause: untold ?? sentence(error.message), remedy, details: untold && error.message };
  }
  const values = { ...details, ...stateIn(details, words) };
  const reason = words.find(why, values);
  const remedy = words.find(`${why}.remedy`, values) ?? words.find(`error.${code}.remedy`, values);
  const more = TELLS_MORE.includes(code) ? hostsWords(error) : undefined;
  const inline = readsEnglish && reason === undefined && !FOR_EXPERTS.includes(code);
  return {
    cause: reason ?? words.find(`error.${code}`, values) ?? sentence(error.message),
    remedy: [inline && more !== undefined ? sentence(more) : undefined, remedy].filter((part) => part !== undefined).join(' ') || undefined,
    details: inline ? undefined : more,
  };
}

/** All that a person needs to know of an error, in one text. */
export function refusalText(error: ApiError, words: Catalogue): string {
  const { cause, remedy, details } = errorWords(error, words);
  return [cause, remedy, details === undefined ? undefined : sentence(details)].filter((part) => part !== undefined).join(' ');
}

/**
 * The words with which machines begin a message, and which are no name: `web-1`, `qemu` and a server that is called `shop` stay as they are.
 */
const OPENINGS =
  /^(?:a|all|an|another|backups|cannot|disk|disks|each|image|in|instances|it|its|line|no|nobody|none|not|nothing|notifications|only|port|somebody|something|that|the|there|this|too|what|you)(?= )/;

/** A program's message as a sentence of its own: they begin small and end without a full stop, and another sentence may follow. */
export function sentence(text: string): string {
  const begun = text.replace(OPENINGS, (word) => word.charAt(0).toUpperCase() + word.slice(1));
  return /[.!?…。！？]$/.test(begun) ? begun : `${begun}.`;
}

/** An instance's state as the window calls it. */
function stateIn({ state }: ApiError['details'], words: Catalogue): MessageValues {
  const called = state === undefined ? undefined : words.find(`phase.${state === 'running' ? 'ready' : String(state)}`);
  return called === undefined ? {} : { state: called };
}

/** What is missing for an engine, or against a folder, is the host's to know, and so is what to do about it. */
function hostsWords({ code, message, details }: ApiError): string {
  return (code === 'no_engine' || code === 'storage_unfit') && typeof details.remedy === 'string' ? `${message}; ${details.remedy}` : message;
}
