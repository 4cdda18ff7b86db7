// State, validation and request building for the new instance dialog.

import {
  SPEC_BOUNDS,
  WINDOWS_PRESET,
  type Bounds,
  type CloudInitSettings,
  type Image,
  type InstanceRequest,
  type Placement,
  type PoolHost,
  type Template,
} from '../../api/generated/contract';
import { BATCH_MAX } from '../../domain/batch';
import {
  ANY_CONTAINER_IMAGE,
  buildContainerSettings,
  isContainerImage,
  parseImageReference,
  toContainerForm,
  validateContainerForm,
  type ContainerForm,
} from '../../domain/containers';
import { hasPoolNic, hasStandardNics, isCustomized } from '../../domain/hardware';
import { listUsableImages } from '../../domain/images';
import { toInstanceName } from '../../domain/instanceNames';
import { HYPERVISOR_OPTIONS } from '../../domain/hypervisors';
import { toLan, toLanInput, validateLan, type LanInput } from '../../domain/lanForm';
import { containsOnlyPublicKeys, parsePublicKeys } from '../../domain/sshKeys';
import type { Message } from '../../domain/message';
import { isInstanceName } from '../../domain/displayNames';
import { accessModeOf, availableAccessModes, networksForAccessMode, portsForAccessMode, parsePortForwards, formatPortForward } from '../../domain/ports';
import { parseSizeMib, parseInteger } from '../../domain/userInput';
import { buildHardware, suggestOs, toGuestOsFields, validateWindowsField, type GuestOsFields } from './guestOs';
import { toInstallFields, installOptionsFor, buildUserData, validateUserData, type InstallFields } from './userData';

/**
 * A selectable image with the defaults of its built-in template, so that the form and a drag create the same
 * instance.
 */
export interface ImageOption extends Pick<Image, 'name' | 'title' | 'memory_min_mib' | 'disk_min_mib' | 'has_kernel' | 'is_installer'> {
  readonly defaults?: ImageDefaults;
}

interface ImageDefaults {
  readonly memory_mib: number;
  readonly disk_mib: number;
  /** In the syntax of the ports field. */
  readonly ports: string;
}

/** The first NIC is on a LAN. The instance has none on the pool network, through which it could leave a DMZ. */
export const LAN_ONLY = 'lan_only';

/** Raw field values, as entered. */
export interface InstanceForm extends InstallFields, GuestOsFields {
  readonly image: string;
  /** Used if `image` is `ANY_CONTAINER_IMAGE`. */
  readonly container: ContainerForm;
  readonly name: string;
  readonly vcpus: string;
  readonly memory: string;
  readonly disk: string;
  /** Hypervisor; `auto` lets the host choose. */
  readonly engine: string;
  /** Storage pool for the disk; empty for the host's local disk. */
  readonly storage: string;
  /** Disk bandwidth limit in MiB/s; empty for none. */
  readonly diskSpeed: string;
  /** Network rate limit in Mbit/s; empty for none. */
  readonly networkSpeed: string;
  readonly count: string;
  /** TCP ports to forward. */
  readonly ports: string;
  /** Network access: who can reach the ports, or `LAN_ONLY`. */
  readonly audience: string;
  /** Used if `audience` is `LAN_ONLY`. */
  readonly lan: LanInput;
  /** Instance group; empty for none. */
  readonly group: string;
  /** User to create at first boot; empty to use the image's built-in users. */
  readonly user: string;
  /** Public keys authorized for `user`, one per line. */
  readonly sshKeys: string;
}

type NumberField = 'vcpus' | 'memory' | 'disk' | 'diskSpeed' | 'networkSpeed' | 'count';

const OPTIONAL_FIELDS: readonly NumberField[] = ['diskSpeed', 'networkSpeed'];

/** Shown and sent only for images that use cloud-init. */
const CLOUD_INIT_FIELDS: readonly (keyof InstanceForm)[] = ['user', 'sshKeys', 'install', 'userData'];

export const FIELD_BOUNDS: Readonly<Record<NumberField, Bounds>> = {
  vcpus: SPEC_BOUNDS.vcpus,
  memory: SPEC_BOUNDS.memory_mib,
  // 0 means no disk.
  disk: { ...SPEC_BOUNDS.disk_mib, min: 0 },
  diskSpeed: SPEC_BOUNDS.disk_mib_per_second,
  networkSpeed: SPEC_BOUNDS.network_mbit_per_second,
  count: { min: 1, max: BATCH_MAX },
};

/**
 * Builds the initial form from a template, or else from the defaults of `defaultImage`. Sizes are raised to the
 * image's minimum.
 */
export function initialForm(template: Template | undefined, images: readonly ImageOption[], defaultImage?: string): InstanceForm {
  const spec = template?.spec;
  const formatLimit = (limit: number | undefined) => (limit === undefined ? '' : String(limit));
  const named = spec?.image ?? defaultImage ?? '';
  const option = isContainerImage(named) ? ANY_CONTAINER_IMAGE : named;
  const form = {
    image: '',
    container: toContainerForm({ ...spec, image: option === named ? '' : named }),
    name: '',
    vcpus: String(spec?.vcpus ?? 1),
    memory: String(spec?.memory_mib ?? 128),
    disk: String(spec?.disks[0]?.size_mib ?? 0),
    engine: spec?.engine ?? 'auto',
    storage: spec?.disks[0]?.storage ?? '',
    diskSpeed: formatLimit(spec?.disks[0]?.limit?.mib_per_second),
    networkSpeed: formatLimit(spec?.networks[0]?.limit?.mbit_per_second),
    count: '1',
    ports: formatPorts(spec),
    audience: spec?.networks[0]?.lan ? LAN_ONLY : spec ? accessModeOf(spec) : 'me',
    lan: toLanInput(spec?.networks[0]?.lan),
    group: spec?.placement?.group ?? '',
    user: '',
    sshKeys: '',
    ...toInstallFields(spec?.first_boot?.user_data, spec?.image ?? ''),
    ...toGuestOsFields(spec?.hardware),
  };
  if (spec) {
    const image = images.find(({ name }) => name === option);
    const sizes = { memory: raiseToMinimum(form.memory, image?.memory_min_mib), disk: raiseToMinimum(form.disk, image?.disk_min_mib) };
    return { ...form, ...sizes, image: option, ports: form.ports === '' && hasPoolNic(spec) ? defaultPorts(image) : form.ports };
  }
  const initialImage = images.find(({ name }) => name === option) ?? images[0];
  return withImage(form, initialImage?.name ?? '', images);
}

/** The choices of network access. Only a first NIC on the pool network can be moved to a LAN. */
export function listAudiences(spec: Template['spec'] | undefined, supportsLans: boolean) {
  if (spec?.networks[0]?.lan) return [LAN_ONLY] as const;

  const modes = availableAccessModes(spec);
  return supportsLans && (!spec || hasPoolNic(spec)) ? ([...modes, LAN_ONLY] as const) : modes;
}

/**
 * Switches the form to another image. Fields still at the previous image's defaults take the new image's; edited
 * values are kept unless they are too small.
 */
export function withImage(form: InstanceForm, name: string, images: readonly ImageOption[]): InstanceForm {
  const previousImage = images.find((image) => image.name === form.image);
  const image = images.find((image) => image.name === name);
  const adjustSize = (input: string, field: 'memory_mib' | 'disk_mib', minimum: number | undefined) => {
    const defaultSize = image?.defaults?.[field];
    return defaultSize !== undefined && input === String(previousImage?.defaults?.[field])
      ? String(defaultSize)
      : raiseToMinimum(input, defaultSize ?? minimum);
  };
  const switched: InstanceForm = {
    ...form,
    image: name,
    memory: adjustSize(form.memory, 'memory_mib', image?.memory_min_mib),
    disk: adjustSize(form.disk, 'disk_mib', image?.disk_min_mib),
    ports: form.ports === '' || form.ports === defaultPorts(previousImage) ? defaultPorts(image) : form.ports,
    install: installOptionsFor(name).includes(form.install) ? form.install : 'nothing',
  };
  return withOs(switched, image?.is_installer ? suggestOs(name) : 'auto');
}

/** Switches the form to another OS type. The Windows preset raises the sizes to the least that Windows 11 accepts. */
export function withOs(form: InstanceForm, os: InstanceForm['os']): InstanceForm {
  if (os !== 'windows_11') return { ...form, os };
  const { vcpus, memory_mib: memory, disks } = WINDOWS_PRESET;
  return {
    ...form,
    os,
    vcpus: raiseToMinimum(form.vcpus, vcpus),
    memory: raiseToMinimum(form.memory, memory),
    disk: raiseToMinimum(form.disk, disks[0]?.size_mib),
  };
}

function raiseToMinimum(input: string, minimum = 0): string {
  return (parseSizeMib(input) ?? minimum) < minimum ? String(minimum) : input;
}

function formatPorts(spec: Template['spec'] | undefined): string {
  return (spec?.ports ?? []).map(formatPortForward).join(', ');
}

/** Default port forwards for an image. A full operating system needs SSH to be accessible. */
function defaultPorts(image: ImageOption | undefined): string {
  return image?.defaults?.ports ?? (hasBootLoader(image) ? '22' : '');
}

/** Meets the requirements of most OS installers. */
const INSTALLER_DEFAULTS: ImageDefaults = { memory_mib: 2048, disk_mib: 32_768, ports: '22' };

/** Defaults for a full operating system without a template. Its minimum memory is enough to boot but not to work with. */
function fallbackDefaults(image: ImageOption): ImageDefaults | undefined {
  return hasBootLoader(image) ? { memory_mib: Math.max(1024, image.memory_min_mib), disk_mib: image.disk_min_mib, ports: '22' } : undefined;
}

/** Whether the image is a full operating system with its own boot loader. */
function hasBootLoader(image: ImageOption | undefined): boolean {
  return image?.has_kernel === false;
}

/**
 * Whether the image is expected to get its users from cloud-init at first boot. An installer asks for them
 * interactively.
 */
export function usesCloudInit(image: ImageOption | undefined): boolean {
  return hasBootLoader(image) && !image?.is_installer;
}

const SIZE_FIELDS: readonly NumberField[] = ['memory', 'disk'];

/** Parses a numeric field in any supported notation. Returns undefined if it is not a number. */
export function parseNumberField(field: NumberField, form: InstanceForm): number | undefined {
  return SIZE_FIELDS.includes(field) ? parseSizeMib(form[field]) : parseInteger(form[field]);
}

/** Returns the entered name if it is valid, or else the closest valid name. Empty means the next free numbered name. */
export function resolveName({ name }: Pick<InstanceForm, 'name'>): string {
  return isInstanceName(name) ? name : toInstanceName(name);
}

/** Bounds of a field, with the minimum raised to the image's requirement. */
function boundsFor(field: NumberField, image: ImageOption | undefined): Bounds {
  const { min, max } = FIELD_BOUNDS[field];
  const minimum = field === 'memory' ? image?.memory_min_mib : field === 'disk' ? image?.disk_min_mib : undefined;
  return { min: Math.max(min, minimum ?? 0), max };
}

/** Known properties of the image that a host builds when its first instance needs it. */
const TINY_LINUX: ImageOption = { name: 'tiny-linux', title: 'Tiny Linux', memory_min_mib: 128, disk_min_mib: 0, has_kernel: true };

/** A container image does not say what it needs. The sizes are those of the command line. */
export const CONTAINER_OPTION: ImageOption = { ...TINY_LINUX, name: ANY_CONTAINER_IMAGE, defaults: { memory_mib: 512, disk_mib: 2048, ports: '80' } };

export function resolveImage({ image, container }: InstanceForm): string {
  return image === ANY_CONTAINER_IMAGE ? (parseImageReference(container.image) ?? '') : image;
}

/** Lists every bootable image that some host has, can download or can build, sorted by name. */
export function listImageOptions(hosts: Iterable<PoolHost>, templates: readonly Template[]): readonly ImageOption[] {
  const byName = new Map<string, ImageOption>();
  const templateDefaults = new Map<string, ImageDefaults>();
  for (const { title, spec, catalogue } of templates) {
    // Skip user templates, which are special-purpose. If an image has several built-in templates, the first provides
    // the defaults.
    if (title === undefined && !templateDefaults.has(spec.image)) {
      templateDefaults.set(spec.image, { memory_mib: spec.memory_mib, disk_mib: spec.disks[0]?.size_mib ?? 0, ports: formatPorts(spec) });
    }
    if (catalogue) byName.set(catalogue.name, { ...catalogue, disk_min_mib: 0, has_kernel: false });
  }
  for (const host of hosts) {
    if (host.fetches.includes(TINY_LINUX.name) && !byName.has(TINY_LINUX.name)) byName.set(TINY_LINUX.name, TINY_LINUX);
    for (const image of listUsableImages(host)) if (!image.is_data_cd && !isContainerImage(image.name)) byName.set(image.name, image);
  }
  for (const [name, image] of byName) {
    const defaults = image.is_installer ? INSTALLER_DEFAULTS : (templateDefaults.get(name) ?? fallbackDefaults(image));
    if (defaults) byName.set(name, { ...image, defaults });
  }
  return [...byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Returns the field's validation error, or undefined if it is valid for this image. */
export function validateField(field: keyof InstanceForm, form: InstanceForm, image: ImageOption | undefined): Message | undefined {
  if (CLOUD_INIT_FIELDS.includes(field) && !usesCloudInit(image)) return undefined;
  switch (field) {
    case 'image':
      if (form.image === '') return { key: 'start.no_image' };
      return image ? undefined : { key: 'start.image.missing', values: { image: form.image } };
    case 'container':
      return form.image === ANY_CONTAINER_IMAGE ? Object.values(validateContainerForm(form.container))[0] : undefined;
    // Any input resolves to a valid name, which the form displays.
    case 'name':
    case 'engine':
    case 'storage':
    case 'install':
    case 'audience':
    case 'os':
    case 'hasDriverCd':
    case 'isUnattended':
    case 'windowsEdition':
      return undefined;
    case 'windowsUser':
    case 'windowsLocale':
      return validateWindowsField(field, form);
    case 'group':
      return form.group === '' || isInstanceName(form.group) ? undefined : { key: 'instance.group.bad' };
    case 'user':
      // The agent rejects cloud-init settings without a user.
      if (form.user === '') return buildUserData(form, form.image) === undefined ? undefined : { key: 'start.user.needed' };
      return /^[a-z][a-z0-9_-]{0,31}$/.test(form.user) && form.user !== 'root' ? undefined : { key: 'start.user.bad' };
    case 'userData':
      return validateUserData(form);
    case 'sshKeys':
      return form.user === '' || containsOnlyPublicKeys(form.sshKeys) ? undefined : { key: 'start.keys.bad' };
    case 'lan':
      return form.audience === LAN_ONLY ? validateLan(form.lan) : undefined;
    case 'ports':
      if (form.audience === LAN_ONLY) return undefined;
      return parsePortForwards(form.ports) ? undefined : { key: 'start.ports.bad', values: { max: SPEC_BOUNDS.ports.max } };
    default: {
      if (OPTIONAL_FIELDS.includes(field) && form[field] === '') return undefined;
      if (field === 'networkSpeed' && form.engine === 'qemu') return { key: 'start.network_speed.qemu' };
      if (field === 'networkSpeed' && hasBootLoader(image) && form.engine !== 'microvm') return { key: 'start.network_speed.no_kernel' };
      const { min, max } = boundsFor(field, image);
      const value = parseNumberField(field, form);
      if (value !== undefined && value >= min && value <= max) return undefined;
      return { key: SIZE_FIELDS.includes(field) ? 'start.size.bad' : 'start.number.bad', values: { min, max } };
    }
  }
}

/** Builds the instance request, or returns undefined if any field is invalid. */
export function buildRequest(form: InstanceForm, template: Template | undefined, image: ImageOption | undefined): InstanceRequest | undefined {
  const fields = Object.keys(form) as (keyof InstanceForm)[];
  if (fields.some((field) => validateField(field, form, image) !== undefined)) return undefined;
  const numberValue = (field: NumberField) => parseNumberField(field, form) ?? 0;
  const limitValue = (field: NumberField) => (form[field] === '' ? undefined : numberValue(field));
  // Settings that the form does not show keep the template's values.
  const [firstDisk, ...otherDisks] = template?.spec.disks ?? [];
  const [firstNetwork, ...otherNetworks] = template?.spec.networks ?? [];
  const disk = {
    size_mib: numberValue('disk'),
    ...(form.storage !== '' && { storage: form.storage }),
    ...buildLimit({ requests_per_second: firstDisk?.limit?.requests_per_second, mib_per_second: limitValue('diskSpeed') }),
  };
  const isLanOnly = form.audience === LAN_ONLY;
  const network = {
    ...(isLanOnly && { lan: toLan(form.lan) }),
    ...buildLimit({ frames_per_second: firstNetwork?.limit?.frames_per_second, mbit_per_second: limitValue('networkSpeed') }),
  };
  const hardware = buildHardware(form, { image: form.image, vcpus: numberValue('vcpus'), isInstaller: image?.is_installer === true }, template?.spec);
  // The template does not name a user, so the form's cloud-init settings replace the template's.
  const baseSpec = { ...template?.spec };
  delete baseSpec.first_boot;
  delete baseSpec.hardware;
  delete baseSpec.container;
  if (isLanOnly) delete baseSpec.udp_ports;
  // A second NIC that only served the template's LAN access is superfluous on a LAN.
  const keptNetworks = isLanOnly && template && hasStandardNics(template.spec) ? [] : otherNetworks;
  return {
    name_prefix: template?.name_prefix ?? namePrefixForImage(resolveImage(form)),
    spec: {
      ...baseSpec,
      engine: HYPERVISOR_OPTIONS.find((engine) => engine === form.engine) ?? 'auto',
      ports: isLanOnly ? [] : portsForAccessMode(form.audience, parsePortForwards(form.ports) ?? [], template?.spec),
      name: resolveName(form),
      image: resolveImage(form),
      ...(form.image === ANY_CONTAINER_IMAGE && { container: buildContainerSettings(form.container, template?.spec.container) }),
      vcpus: numberValue('vcpus'),
      memory_mib: numberValue('memory'),
      disks: disk.size_mib > 0 ? [disk, ...otherDisks] : [],
      networks: networksForAccessMode(form.audience, { networks: [network, ...keptNetworks], hardware }),
      ...(isCustomized(hardware) && { hardware }),
      ...(form.group !== (baseSpec.placement?.group ?? '') && {
        placement: { ...DEFAULT_PLACEMENT, ...baseSpec.placement, group: form.group === '' ? null : form.group },
      }),
      ...(usesCloudInit(image) && form.user !== '' && { first_boot: buildCloudInitSettings(form) }),
    },
  };
}

/** Placement without any constraints or preferences. */
const DEFAULT_PLACEMENT: Placement = { group: null, affinities: [], priority: 0, mobility: 'live', hint: null, pin: null };

/** Builds a `limit` member from the defined values, or an empty object if there are none. */
function buildLimit(limits: Readonly<Record<string, number | undefined>>): { limit?: Record<string, number> } {
  const defined = Object.entries(limits).filter((entry): entry is [string, number] => entry[1] !== undefined);
  return defined.length === 0 ? {} : { limit: Object.fromEntries(defined) };
}

function buildCloudInitSettings(form: InstanceForm): CloudInitSettings {
  const userData = buildUserData(form, form.image);
  return {
    user: form.user,
    ssh_keys: [...parsePublicKeys(form.sshKeys)],
    time_zone: Intl.DateTimeFormat().resolvedOptions().timeZone,
    ...(userData !== undefined && { user_data: userData }),
  };
}

/** Derives a hostname prefix from an image name: `tiny-linux` gives `tiny`. */
export function namePrefixForImage(image: string): string {
  const word = image
    .slice(image.lastIndexOf('/') + 1)
    .toLowerCase()
    .split(/[^a-z0-9]/)
    .find((part) => /[a-z]/.test(part));
  return word?.slice(0, 32) ?? 'instance';
}
