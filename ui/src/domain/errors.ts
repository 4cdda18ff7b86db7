// Turns API errors into translated descriptions with a cause, a remedy and technical details.

import type { ApiError, ErrorCode } from '../api/generated/contract';
import type { MessageValues } from './message';

/** Looks up messages by key; `find` returns undefined for an unknown key. */
export interface MessageLookup {
  /** The UI language. It matters here because hosts always report errors in English. */
  readonly locale: string;
  readonly find: (key: string, values?: MessageValues) => string | undefined;
}

/** An error as shown to the user: what happened and, if known, how to fix it. */
export interface ErrorDescription {
  readonly cause: string;
  readonly remedy: string | undefined;
  /** The host's own message, if it is too technical to show inline or not in the UI language. */
  readonly details: string | undefined;
}

/** The details that each error's messages interpolate. If one is missing, the host's own message is shown instead. */
const REQUIRED_DETAILS: Readonly<Record<ErrorCode, readonly string[]>> = {
  malformed_request: [],
  body_too_large: [],
  invalid_name: [],
  out_of_range: ['field', 'value', 'min', 'max'],
  no_such_endpoint: [],
  instance_not_found: [],
  snapshot_not_found: [],
  task_not_found: [],
  backup_session_not_found: [],
  image_not_found: ['image'],
  image_corrupt: ['image', 'file'],
  image_in_use: ['image', 'instances'],
  no_image: [],
  download_failed: [],
  name_taken: ['name'],
  stale_generation: [],
  conflicting_spec: [],
  wrong_state: ['state'],
  shutdown_timed_out: [],
  restart_required: [],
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
  restore_incomplete: [],
  storage_unfit: ['path'],
  ceph_failed: [],
  mount_failed: ['source'],
  storage_in_use: ['storage', 'instances'],
  lan_network_missing: ['network', 'machine'],
  lan_network_in_use: ['network', 'instances'],
  address_taken: ['address', 'name'],
  interface_change_failed: ['name'],
  onboarding_failed: [],
  disk_move_failed: [],
  notification_failed: [],
  power_failed: [],
  update_failed: ['why'],
  replacement_failed: ['why'],
  self_test_failed: [],
  guest_agent_failed: [],
  app_failed: [],
  container_failed: [],
  pull_failed: [],
  ups_failed: [],
  link_failed: [],
  no_network: [],
  backup_failed: [],
  import_failed: [],
  export_failed: [],
  copy_failed: [],
  guest_panicked: [],
  may_run_elsewhere: [],
  not_allowed: [],
  user_not_found: [],
  lab_not_found: [],
  quota_exceeded: ['user', 'resource', 'needed', 'used', 'limit'],
  storage: [],
  cancelled: [],
  unknown: [],
};

/**
 * Reasons whose messages need none of their code's details. For example, an address conflict has no range and a
 * broken connection has no address.
 */
const REASONS_WITHOUT_DETAILS: readonly string[] = [
  'absent',
  'address_taken',
  'backup',
  'broken',
  'device',
  'disk_failed',
  'disk_has_data',
  'disk_in_use',
  'disk_needs_root',
  'disk_too_small',
  'domain.port_taken',
  'evacuation_incomplete',
  'file_restore',
  'guarded',
  'has_images',
  'has_scripts',
  'image',
  'is_copy',
  'ldap',
  'no_restore_point',
  'outdated_agent',
  'power.quorum',
  'power.dependants',
  'power.unprepared',
  'power.updating',
  'power.clock',
  'rehearsal',
  'replica_is_last_copy',
  'retention',
  'rollback',
  'in_other_pool',
  'key_not_kept',
  'key_not_enough',
  'slow_snapshot',
  'stick',
  'virtual_ip',
  'witness',
  'witness_container',
  'witness_needed',
  'witness_not_empty',
];

/** Codes whose English message adds information beyond the code. */
const CODES_WITH_USEFUL_MESSAGE: readonly ErrorCode[] = [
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
  'ceph_failed',
  'mount_failed',
  'interface_change_failed',
  'disk_move_failed',
  'notification_failed',
  'power_failed',
  'link_failed',
  'no_network',
  'backup_failed',
  'import_failed',
  'guest_agent_failed',
  'container_failed',
  'pull_failed',
  'copy_failed',
  'restart_required',
  'may_run_elsewhere',
  'not_allowed',
  'storage',
  'unknown',
];

/** Reasons, by their message key, of which only the host's message has the particulars, such as a program's output. */
const REASONS_WITH_USEFUL_MESSAGE: readonly string[] = [
  'error.interface_change_failed.invalid',
  'error.interface_change_failed.not_now',
  'error.interface_change_failed.undone',
  'error.interface_change_failed.unsupported',
  'error.invalid_name.storage',
  'error.no_network.blocked',
  'error.onboarding_failed.installation',
  'error.onboarding_failed.malformed_words',
  'error.onboarding_failed.not_restarted',
  'error.onboarding_failed.wrong_stage',
  'error.wrong_state.disk_failed',
  'error.wrong_state.disk_in_use',
  'error.wrong_state.evacuation_incomplete',
  'error.wrong_state.has_images',
  'error.wrong_state.replica_is_last_copy',
];

/** Codes whose message is never shown inline, even in English: system connection errors and lists of keys tried. */
const CODES_WITH_TECHNICAL_MESSAGE: readonly ErrorCode[] = ['unreachable', 'authentication_failed', 'agent_missing'];

/**
 * Describes an error in the UI language from its code and details. If those are insufficient and the UI is in
 * English, uses the host's message.
 */
export function describeError(error: ApiError, i18n: MessageLookup): ErrorDescription {
  const { code, details } = error;
  // The practice pool words its refusals in the UI's language.
  if (details['why'] === 'simulated') return { cause: error.message, remedy: undefined, details: undefined };
  const isEnglish = i18n.locale.startsWith('en');
  const why = String(details['why']);
  // Each refusal about a lab has a message of its own, which the general remedy for its code would not fit.
  const isAboutLab = why.startsWith('lab.');
  const hasDetails = isAboutLab || REASONS_WITHOUT_DETAILS.includes(why) || REQUIRED_DETAILS[code].every((fact) => details[fact] !== undefined);
  // Some codes have a separate message, and possibly a remedy, for each reason, form field or resource.
  const reasonKey = `error.${code}.${String(reasonOf(error))}`;
  if (!hasDetails) {
    const remedy = i18n.find(`${reasonKey}.remedy`) ?? i18n.find(`error.${code}.remedy`);
    const genericCause = isEnglish ? undefined : i18n.find('error.untold');
    return { cause: genericCause ?? toSentence(error.message), remedy, details: genericCause && error.message };
  }
  const values = { ...details, ...translatedState(details, i18n) };
  const reason = i18n.find(reasonKey, values);
  const remedy = i18n.find(`${reasonKey}.remedy`, values) ?? (isAboutLab ? undefined : i18n.find(`error.${code}.remedy`, values));

  const hasParticulars = REASONS_WITH_USEFUL_MESSAGE.includes(reasonKey);
  const extraMessage = hasParticulars || CODES_WITH_USEFUL_MESSAGE.includes(code) ? hostMessage(error) : undefined;
  const addsToCause = hasParticulars || reason === undefined;
  const showInline = isEnglish && addsToCause && !CODES_WITH_TECHNICAL_MESSAGE.includes(code);

  return {
    cause: reason ?? i18n.find(`error.${code}`, values) ?? toSentence(error.message),
    remedy:
      [showInline && extraMessage !== undefined ? toSentence(extraMessage) : undefined, remedy].filter((part) => part !== undefined).join(' ') || undefined,
    details: showInline ? undefined : extraMessage,
  };
}

/** The part of a message key that follows the code. */
function reasonOf({ details }: ApiError) {
  return details['why'] ?? details['field'] ?? details['resource'];
}

/** Formats an error's cause, remedy and details as a single string. */
export function formatError(error: ApiError, i18n: MessageLookup): string {
  const { cause, remedy, details } = describeError(error, i18n);
  return [cause, remedy, details === undefined ? undefined : toSentence(details)].filter((part) => part !== undefined).join(' ');
}

/**
 * Ordinary words that start host messages. Only these are capitalized, so that names such as `web-1`, `qemu` and
 * `shop` stay intact.
 */
const CAPITALIZABLE_WORDS =
  /^(?:a|access|all|an|another|backup|backups|cannot|conflicting|contract|data|directory|disk|disks|duplicate|each|enter|events|expected|failed|host|image|in|instance|instances|invalid|it|its|kernel|line|lost|malformed|missing|most|no|none|not|nothing|notifications|only|pool|port|replica|request|response|restore|service|some|stack|storage|that|the|there|this|too|unknown|word|you)(?= )/;

/** Turns a host's message (lower case, no full stop) into a sentence, so that another sentence can follow it. */
export function toSentence(text: string): string {
  const capitalized = text.replace(CAPITALIZABLE_WORDS, (word) => word.charAt(0).toUpperCase() + word.slice(1));
  return /[.!?…。！？]$/.test(capitalized) ? capitalized : `${capitalized}.`;
}

/** Translates the instance state in an error's details to the label that the UI uses. */
function translatedState({ state }: ApiError['details'], i18n: MessageLookup): MessageValues {
  const label = state === undefined ? undefined : i18n.find(`phase.${state === 'running' ? 'ready' : String(state)}`);
  return label === undefined ? {} : { state: label };
}

/** The host's message. For hypervisor and storage errors only the host knows the remedy, so that is appended. */
function hostMessage({ code, message, details }: ApiError): string {
  return (code === 'no_engine' || code === 'storage_unfit') && typeof details.remedy === 'string' ? `${message}; ${details.remedy}` : message;
}
