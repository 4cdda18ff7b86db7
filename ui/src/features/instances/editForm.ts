// Form model for editing an instance: validation, and conversion to an update request.

import { SPEC_BOUNDS, type InstanceUpdate, type InstanceSpec, type NetworkSpec } from '../../api/generated/contract';
import { isWithin, validateInteger, VLAN_BOUNDS } from '../../domain/bounds';
import { hasStandardNics, isCustomized } from '../../domain/hardware';
import { limitsNetwork } from '../../domain/limits';
import { HYPERVISOR_OPTIONS } from '../../domain/hypervisors';
import { containsOnlyPublicKeys, parsePublicKeys } from '../../domain/sshKeys';
import type { Message } from '../../domain/message';
import { isInstanceName } from '../../domain/displayNames';
import { accessModeOf, networksForAccessMode, portsForAccessMode } from '../../domain/ports';
import { parseSizeMib, parseInteger } from '../../domain/userInput';

/** The longest note that a host accepts. */
const NOTE_CHARS_MAX = 100;
const DESCRIPTION_CHARS_MAX = 4000;
const TAGS_MAX = 16;
const TAG_CHARS_MAX = 40;

/** The editable fields of an instance, as entered. */
export interface EditForm {
  readonly name: string;
  readonly note: string;
  readonly description: string;
  /** Separated by spaces or commas. */
  readonly tags: string;
  readonly vcpus: string;
  readonly memory: string;
  /** The hypervisor, by its API name. */
  readonly engine: string;
  /** Authorized keys, one per line; empty if the instance has no cloud-init settings. */
  readonly sshKeys: string;
  /** Who can reach the forwarded ports. */
  readonly audience: string;
  /** VLAN of the LAN interface; empty for the host's own network. */
  readonly vlan: string;
  /** Empty for no group. */
  readonly group: string;
  readonly priority: string;
  readonly delay: string;
}

/** Returns the form's initial values for an instance. */
export function formFromSpec(spec: InstanceSpec): EditForm {
  const { name, note = '', vcpus, memory_mib: memory, engine, networks, autostart, first_boot: firstBoot } = spec;
  return {
    name,
    note,
    description: spec.description ?? '',
    tags: spec.tags?.join(', ') ?? '',
    vcpus: String(vcpus),
    memory: String(memory),
    engine,
    sshKeys: firstBoot?.ssh_keys.join('\n') ?? '',
    audience: accessModeOf(spec),
    vlan: String(networks.find(({ lan }) => lan !== undefined)?.lan?.vlan ?? ''),
    group: spec.placement?.group ?? '',
    priority: String(autostart?.priority ?? 0),
    delay: String(autostart?.delay_s ?? 0),
  };
}

/** Returns the hypervisors that an instance can switch to. QEMU has no network limits, and a microVM no custom hardware. */
export function supportedHypervisors(spec: InstanceSpec): readonly (typeof HYPERVISOR_OPTIONS)[number][] {
  const isUnsupported = { auto: false, qemu: limitsNetwork(spec), microvm: isCustomized(spec.hardware) || spec.image === '' };
  return HYPERVISOR_OPTIONS.filter((hypervisor) => !isUnsupported[hypervisor]);
}

/** Returns the validation error for a field, if any. */
export function validateField(field: keyof EditForm, form: EditForm): Message | undefined {
  switch (field) {
    case 'name':
      return isInstanceName(form.name) ? undefined : { key: 'error.invalid_name.remedy' };
    case 'vcpus':
      return validateInteger(form.vcpus, SPEC_BOUNDS.vcpus);
    case 'memory':
      return isWithin(parseSizeMib(form.memory), SPEC_BOUNDS.memory_mib) ? undefined : { key: 'start.size.bad', values: { ...SPEC_BOUNDS.memory_mib } };
    case 'note':
      return form.note.trim().length <= NOTE_CHARS_MAX ? undefined : { key: 'change.note.long', values: { max: NOTE_CHARS_MAX } };
    case 'description':
      return form.description.trim().length <= DESCRIPTION_CHARS_MAX ? undefined : { key: 'change.note.long', values: { max: DESCRIPTION_CHARS_MAX } };
    case 'tags': {
      const tags = parseTags(form.tags);
      return tags.length <= TAGS_MAX && tags.every(({ length }) => length <= TAG_CHARS_MAX)
        ? undefined
        : { key: 'change.tags.bad', values: { most: TAGS_MAX, max: TAG_CHARS_MAX } };
    }
    case 'group':
      return form.group === '' || isInstanceName(form.group) ? undefined : { key: 'instance.group.bad' };
    case 'engine':
    case 'audience':
      return undefined;
    case 'vlan':
      return form.audience !== 'lan' || form.vlan.trim() === '' ? undefined : validateInteger(form.vlan, VLAN_BOUNDS);
    case 'sshKeys':
      return containsOnlyPublicKeys(form.sshKeys) ? undefined : { key: 'start.keys.bad' };
    case 'priority':
      return validateInteger(form.priority, SPEC_BOUNDS.autostart_priority);
    case 'delay':
      return validateInteger(form.delay, SPEC_BOUNDS.autostart_delay_s);
  }
}

/** Accepts the separators of Proxmox VE and of a Chinese keyboard, and the # that the list shows. */
function parseTags(text: string): string[] {
  const tags = text.match(/[^\s,;，；、#][^\s,;，；、]*/gu) ?? [];
  return [...new Map(tags.map((tag) => [tag.toLowerCase(), tag])).values()];
}

function networksFromForm({ audience, vlan: vlanInput }: EditForm, spec: InstanceSpec): NetworkSpec[] {
  const vlan = parseInteger(vlanInput);
  return networksForAccessMode(audience, spec).map((network) => (network.lan ? { ...network, lan: vlan === undefined ? {} : { vlan } } : network));
}

/** Returns the update that the form describes, or undefined if nothing changed or an edited field is invalid. */
export function updateFromForm(form: EditForm, spec: InstanceSpec): InstanceUpdate | undefined {
  const initial = formFromSpec(spec);
  // Each dialog shows only some fields, so a value set through the API must not block an unrelated edit.
  const editedFields = (Object.keys(form) as (keyof EditForm)[]).filter((field) => form[field] !== initial[field]);
  if (editedFields.some((field) => validateField(field, form) !== undefined)) return undefined;
  const isNumberChanged = (field: 'vcpus' | 'vlan' | 'priority' | 'delay') => parseInteger(form[field]) !== parseInteger(initial[field]);
  const hypervisor = HYPERVISOR_OPTIONS.find((candidate) => candidate === form.engine);
  const hasLan = form.audience === 'lan';
  const change: InstanceUpdate = {
    ...(form.name !== initial.name && { name: form.name }),
    ...(form.note.trim() !== initial.note.trim() && { note: form.note.trim() }),
    ...(form.description.trim() !== initial.description.trim() && { description: form.description.trim() }),
    ...(parseTags(form.tags).join() !== parseTags(initial.tags).join() && { tags: parseTags(form.tags) }),
    ...(form.group !== initial.group && { group: form.group }),
    ...(isNumberChanged('vcpus') && { vcpus: parseInteger(form.vcpus) ?? spec.vcpus }),
    ...(parseSizeMib(form.memory) !== spec.memory_mib && { memory_mib: parseSizeMib(form.memory) ?? spec.memory_mib }),
    ...(hypervisor && hypervisor !== initial.engine && { engine: hypervisor }),
    ...(parsePublicKeys(form.sshKeys).join('\n') !== parsePublicKeys(initial.sshKeys).join('\n') && { ssh_keys: [...parsePublicKeys(form.sshKeys)] }),
    ...(hasStandardNics(spec) &&
      (hasLan !== (initial.audience === 'lan') || (hasLan && isNumberChanged('vlan'))) && { networks: networksFromForm(form, spec) }),
    ...(form.audience !== initial.audience && { ports: portsForAccessMode(form.audience, spec.ports, spec) }),
    ...((isNumberChanged('priority') || isNumberChanged('delay')) && {
      autostart: { priority: parseInteger(form.priority) ?? 0, delay_s: parseInteger(form.delay) ?? 0 },
    }),
  };
  return Object.keys(change).length > 0 ? change : undefined;
}
