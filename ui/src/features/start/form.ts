import {
  SPEC_BOUNDS,
  type Bounds,
  type FirstBoot,
  type Image,
  type InstanceRequest,
  type Placement,
  type PoolMachine,
  type Template,
} from '../../api/generated/contract';
import { BATCH_MAX } from '../../domain/batch';
import { calledLike } from '../../domain/called';
import { ENGINES } from '../../domain/engines';
import { holdsKeysAlone, keysIn } from '../../domain/keys';
import type { Message } from '../../domain/message';
import { isInstanceName } from '../../domain/naming';
import { audienceOf, networksFor, portsFor, portsIn, writtenPort } from '../../domain/ports';
import { typedMib, typedNumber } from '../../domain/typed';
import { choiceOf, installsOn, userDataOf, userDataProblem, type InstallChoice } from './userData';

/**
 * An image as the form sees it, with what its card on the shelf makes of it: whoever fills in the form gets the same as whoever drags the card.
 */
export interface ImageChoice extends Pick<Image, 'name' | 'title' | 'memory_min_mib' | 'disk_min_mib' | 'has_kernel' | 'is_installer'> {
  readonly offered?: Offered;
}

interface Offered {
  readonly memory_mib: number;
  readonly disk_mib: number;
  /** As they are typed. */
  readonly ports: string;
}

/** The form as typed. */
export interface StartForm extends InstallChoice {
  readonly image: string;
  readonly name: string;
  readonly vcpus: string;
  readonly memory: string;
  readonly disk: string;
  /** What runs it: `auto` leaves that to the machine. */
  readonly engine: string;
  /** The storage that the disk is on; empty for the machine's own. */
  readonly storage: string;
  /** Empty for no limit. */
  readonly diskSpeed: string;
  /** Empty for no limit. */
  readonly networkSpeed: string;
  readonly count: string;
  /** TCP ports that are reached from outside. */
  readonly ports: string;
  /** Who reaches them. */
  readonly audience: string;
  /** Whom it belongs with; empty for nobody. */
  readonly group: string;
  /** Who is made at the first boot; empty where the image has users of its own. */
  readonly user: string;
  /** Who may log in as that user: public keys, one to a line. */
  readonly sshKeys: string;
}

type NumberField = 'vcpus' | 'memory' | 'disk' | 'diskSpeed' | 'networkSpeed' | 'count';

/** May be left empty. */
const OPTIONAL: readonly NumberField[] = ['diskSpeed', 'networkSpeed'];

/** What cloud-init is told: shown and sent only where an image has it. */
const FOR_CLOUD_INIT: readonly (keyof StartForm)[] = ['user', 'sshKeys', 'install', 'userData'];

export const LIMITS: Readonly<Record<NumberField, Bounds>> = {
  vcpus: SPEC_BOUNDS.vcpus,
  memory: SPEC_BOUNDS.memory_mib,
  // 0 for none.
  disk: { ...SPEC_BOUNDS.disk_mib, min: 0 },
  diskSpeed: SPEC_BOUNDS.disk_mib_per_second,
  networkSpeed: SPEC_BOUNDS.network_mbit_per_second,
  count: { min: 1, max: BATCH_MAX },
};

/** The form's beginning: a template's numbers, or those of the `usual` image's card; never less than the image needs. */
export function initialForm(template: Template | undefined, images: readonly ImageChoice[], usual?: string): StartForm {
  const spec = template?.spec;
  const speed = (limit: number | undefined) => (limit === undefined ? '' : String(limit));
  const form = {
    image: '',
    name: '',
    vcpus: String(spec?.vcpus ?? 1),
    memory: String(spec?.memory_mib ?? 128),
    disk: String(spec?.disks[0]?.size_mib ?? 0),
    engine: spec?.engine ?? 'auto',
    storage: spec?.disks[0]?.storage ?? '',
    diskSpeed: speed(spec?.disks[0]?.limit?.mib_per_second),
    networkSpeed: speed(spec?.networks[0]?.limit?.mbit_per_second),
    count: '1',
    ports: typedPorts(spec),
    audience: spec ? audienceOf(spec) : 'me',
    group: spec?.placement?.group ?? '',
    user: '',
    sshKeys: '',
    ...choiceOf(spec?.first_boot?.user_data, spec?.image ?? ''),
  };
  if (spec) {
    const image = images.find(({ name }) => name === spec.image);
    const sizes = { memory: raised(form.memory, image?.memory_min_mib), disk: raised(form.disk, image?.disk_min_mib) };
    return { ...form, ...sizes, image: spec.image, ports: form.ports === '' ? portsOf(image) : form.ports };
  }
  const first = images.find(({ name }) => name === usual) ?? images[0];
  return withImage(form, first?.name ?? '', images);
}

/**
 * The form with another image. What is as the card of the last one has it becomes as the card of this one has it; what somebody has typed
 * stays, unless it is too little.
 */
export function withImage(form: StartForm, name: string, images: readonly ImageChoice[]): StartForm {
  const before = images.find((image) => image.name === form.image);
  const image = images.find((image) => image.name === name);
  const size = (typed: string, of: 'memory_mib' | 'disk_mib', least: number | undefined) => {
    const offered = image?.offered?.[of];
    return offered !== undefined && typed === String(before?.offered?.[of]) ? String(offered) : raised(typed, offered ?? least);
  };
  return {
    ...form,
    image: name,
    memory: size(form.memory, 'memory_mib', image?.memory_min_mib),
    disk: size(form.disk, 'disk_mib', image?.disk_min_mib),
    ports: form.ports === '' || form.ports === portsOf(before) ? portsOf(image) : form.ports,
    install: installsOn(name).includes(form.install) ? form.install : 'nothing',
  };
}

function raised(typed: string, least = 0): string {
  return (typedMib(typed) ?? least) < least ? String(least) : typed;
}

function typedPorts(spec: Template['spec'] | undefined): string {
  return (spec?.ports ?? []).map(writtenPort).join(', ');
}

/** The ports that an image is usually started with. Nobody gets into a whole system without SSH. */
function portsOf(image: ImageChoice | undefined): string {
  return image?.offered?.ports ?? (isWhole(image) ? '22' : '');
}

/** What the installers of most systems ask for. */
const TO_INSTALL: Offered = { memory_mib: 2048, disk_mib: 32_768, ports: '22' };

/** What a whole system gets that has no card: the least that it starts with is too little to work with. */
function toRun(image: ImageChoice): Offered | undefined {
  return isWhole(image) ? { memory_mib: Math.max(1024, image.memory_min_mib), disk_mib: image.disk_min_mib, ports: '22' } : undefined;
}

/** Whether an image is a system with a boot loader of its own. */
function isWhole(image: ImageChoice | undefined): boolean {
  return image?.has_kernel === false;
}

/** Whether a system asks cloud-init at its first boot who is let in. An installer asks whoever sits before it. */
export function asksWhoIsLetIn(image: ImageChoice | undefined): boolean {
  return isWhole(image) && !image?.is_installer;
}

/** Fields that hold a size. */
const SIZES: readonly NumberField[] = ['memory', 'disk'];

/** A field's number, whatever way it was written; undefined where there is none. */
export function numberOf(field: NumberField, form: StartForm): number | undefined {
  return SIZES.includes(field) ? typedMib(form[field]) : typedNumber(form[field]);
}

/** What the instance will be called: what was typed, or what is nearest to it. Empty for the next free number. */
export function nameOf({ name }: Pick<StartForm, 'name'>): string {
  return isInstanceName(name) ? name : calledLike(name);
}

/** What a field may hold, where its image has a say in it. */
function limitsOf(field: NumberField, image: ImageChoice | undefined): Bounds {
  const { min, max } = LIMITS[field];
  const least = field === 'memory' ? image?.memory_min_mib : field === 'disk' ? image?.disk_min_mib : undefined;
  return { min: Math.max(min, least ?? 0), max };
}

/** What machines make themselves for its first instance, as far as that is known before. */
const TINY_LINUX: ImageChoice = { name: 'tiny-linux', title: 'Tiny Linux', memory_min_mib: 128, disk_min_mib: 0, has_kernel: true };

/** Every image that some machine holds, can fetch or can make, by name. */
export function imagesOf(machines: Iterable<PoolMachine>, templates: readonly Template[]): readonly ImageChoice[] {
  const byName = new Map<string, ImageChoice>();
  const cards = new Map<string, Offered>();
  for (const { title, spec, catalogue } of templates) {
    // A card of somebody's own is for something of its own; of several others, the first is the usual one.
    if (title === undefined && !cards.has(spec.image)) {
      cards.set(spec.image, { memory_mib: spec.memory_mib, disk_mib: spec.disks[0]?.size_mib ?? 0, ports: typedPorts(spec) });
    }
    if (catalogue) byName.set(catalogue.name, { ...catalogue, disk_min_mib: 0, has_kernel: false });
  }
  for (const machine of machines) {
    if (machine.fetches.includes(TINY_LINUX.name) && !byName.has(TINY_LINUX.name)) byName.set(TINY_LINUX.name, TINY_LINUX);
    for (const image of machine.images) byName.set(image.name, image);
  }
  for (const [name, image] of byName) {
    const offered = image.is_installer ? TO_INSTALL : (cards.get(name) ?? toRun(image));
    if (offered) byName.set(name, { ...image, offered });
  }
  return [...byName.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** What is wrong with a field of a form with this image; undefined where nothing is. */
export function problemOf(field: keyof StartForm, form: StartForm, image: ImageChoice | undefined): Message | undefined {
  if (FOR_CLOUD_INIT.includes(field) && !asksWhoIsLetIn(image)) return undefined;
  switch (field) {
    case 'image':
      if (form.image === '') return { key: 'start.no_image' };
      return image ? undefined : { key: 'start.image.missing', values: { image: form.image } };
    // Whatever is typed leads to a name; the form shows to which.
    case 'name':
    case 'engine':
    case 'storage':
    case 'install':
    case 'audience':
      return undefined;
    case 'group':
      return form.group === '' || isInstanceName(form.group) ? undefined : { key: 'instance.group.bad' };
    case 'user':
      // A machine takes nothing for cloud-init without somebody to let in.
      if (form.user === '') return userDataOf(form, form.image) === undefined ? undefined : { key: 'start.user.needed' };
      return /^[a-z][a-z0-9_-]{0,31}$/.test(form.user) && form.user !== 'root' ? undefined : { key: 'start.user.bad' };
    case 'userData':
      return userDataProblem(form);
    case 'sshKeys':
      return form.user === '' || holdsKeysAlone(form.sshKeys) ? undefined : { key: 'start.keys.bad' };
    case 'ports':
      return portsIn(form.ports) ? undefined : { key: 'start.ports.bad', values: { max: SPEC_BOUNDS.ports.max } };
    default: {
      if (OPTIONAL.includes(field) && form[field] === '') return undefined;
      if (field === 'networkSpeed' && form.engine === 'qemu') return { key: 'start.network_speed.qemu' };
      if (field === 'networkSpeed' && isWhole(image) && form.engine !== 'microvm') return { key: 'start.network_speed.no_kernel' };
      const { min, max } = limitsOf(field, image);
      const value = numberOf(field, form);
      if (value !== undefined && value >= min && value <= max) return undefined;
      return { key: SIZES.includes(field) ? 'start.size.bad' : 'start.number.bad', values: { min, max } };
    }
  }
}

/** The request that the form stands for; undefined while something in it is wrong. */
export function requestFrom(
  form: StartForm,
  template: Template | undefined,
  image: ImageChoice | undefined,
): InstanceRequest | undefined {
  const fields = Object.keys(form) as (keyof StartForm)[];
  if (fields.some((field) => problemOf(field, form, image) !== undefined)) return undefined;
  const number = (field: NumberField) => numberOf(field, form) ?? 0;
  const speed = (field: NumberField) => (form[field] === '' ? undefined : number(field));
  // What the form does not show stays as the template has it.
  const [firstDisk, ...moreDisks] = template?.spec.disks ?? [];
  const [firstNetwork, ...moreNetworks] = template?.spec.networks ?? [];
  const disk = {
    size_mib: number('disk'),
    ...(form.storage !== '' && { storage: form.storage }),
    ...limitOf({ requests_per_second: firstDisk?.limit?.requests_per_second, mib_per_second: speed('diskSpeed') }),
  };
  const network = limitOf({ frames_per_second: firstNetwork?.limit?.frames_per_second, mbit_per_second: speed('networkSpeed') });
  // The template leaves open who is let in; here that was answered.
  const given = { ...template?.spec };
  delete given.first_boot;
  return {
    name_prefix: template?.name_prefix ?? prefixOf(form.image),
    spec: {
      ...given,
      engine: ENGINES.find((engine) => engine === form.engine) ?? 'auto',
      ports: portsFor(form.audience, portsIn(form.ports) ?? [], template?.spec),
      name: nameOf(form),
      image: form.image,
      vcpus: number('vcpus'),
      memory_mib: number('memory'),
      disks: disk.size_mib > 0 ? [disk, ...moreDisks] : [],
      networks: networksFor(form.audience, [network, ...moreNetworks]),
      ...(form.group !== (given.placement?.group ?? '') && { placement: { ...NO_WISHES, ...given.placement, group: form.group === '' ? null : form.group } }),
      ...(asksWhoIsLetIn(image) && form.user !== '' && { first_boot: firstBoot(form) }),
    },
  };
}

/** An instance that any machine would do for. */
const NO_WISHES: Placement = { group: null, affinities: [], priority: 0, mobility: 'live', hint: null, pin: null };

/** A limit that has only what is limited; nothing where nothing is. */
function limitOf(told: Readonly<Record<string, number | undefined>>): { limit?: Record<string, number> } {
  const limited = Object.entries(told).filter((entry): entry is [string, number] => entry[1] !== undefined);
  return limited.length === 0 ? {} : { limit: Object.fromEntries(limited) };
}

function firstBoot(form: StartForm): FirstBoot {
  const userData = userDataOf(form, form.image);
  return {
    user: form.user,
    ssh_keys: [...keysIn(form.sshKeys)],
    time_zone: Intl.DateTimeFormat().resolvedOptions().timeZone,
    ...(userData !== undefined && { user_data: userData }),
  };
}

/** An image's name as the beginning of a host name: `tiny-linux` gives `tiny`. */
export function prefixOf(image: string): string {
  const word = image.toLowerCase().split(/[^a-z0-9]/).find((part) => /[a-z]/.test(part));
  return word?.slice(0, 32) ?? 'instance';
}
