// Container images: their names, and the form for a container's settings.

import type { ContainerSettings, InstanceSpec } from '../api/generated/contract';
import type { Message } from './message';

export const RESTART_POLICIES = ['on_failure', 'always', 'never'] as const;

/** In a list of images, stands for a container image whose name is still to be entered. */
export const ANY_CONTAINER_IMAGE = ':';

const REFERENCE = /^(?:[\w.-]+(?::\d+)?\/)?[a-z0-9][a-z0-9._/-]*(?::\w[\w.-]*)?(?:@sha256:[0-9a-f]{64})?$/;
const REFERENCE_CHARS_MAX = 200;

/** The agent's rule: no other image has these characters in its name. */
export const isContainerImage = (name: string): boolean => /[:/]/.test(name);

export const isPullableImage = (name: string): boolean => isContainerImage(name) && !name.startsWith('localhost/');

/** Reads an image's name as registries show it, also with `docker pull` before it. Returns undefined for other text. */
export function parseImageReference(text: string): string | undefined {
  const name = text.trim().replace(/^(?:\$ )?(?:docker|podman) pull\s+/, '');
  if (name.length > REFERENCE_CHARS_MAX || !REFERENCE.test(name)) return undefined;
  return isContainerImage(name) ? name : `${name}:latest`;
}

/** Raw field values, as entered. */
export type ContainerForm = Readonly<Record<'image' | 'environment' | 'volumes' | 'entrypoint' | 'command' | 'user' | 'restart', string>>;

export function toContainerForm({ image, container }: Pick<InstanceSpec, 'image' | 'container'>): ContainerForm {
  const variables = Object.entries(container?.environment ?? {});
  return {
    image,
    environment: variables.map(([name, value]) => `${name}=${showValue(value)}`).join('\n'),
    volumes: Object.keys(container?.volumes ?? {}).join('\n'),
    entrypoint: joinWords(container?.entrypoint),
    command: joinWords(container?.command),
    user: container?.user ?? '',
    restart: container?.restart ?? 'on_failure',
  };
}

export function validateContainerForm(form: ContainerForm): Partial<Record<keyof ContainerForm, Message>> {
  const badVariable = lines(form.environment).find((line) => !/^[^\s=]+=/.test(line));
  const badVolume = volumePaths(form).find((path) => !/^(?:\/[^/:]+)+$/.test(path));
  return {
    ...(parseImageReference(form.image) === undefined && { image: { key: 'container.image.bad' } }),
    ...(badVariable !== undefined && { environment: { key: 'container.environment.bad', values: { line: badVariable } } }),
    ...(badVolume !== undefined && { volumes: { key: 'container.volumes.bad', values: { line: badVolume } } }),
    ...(!splitWords(form.entrypoint) && { entrypoint: { key: 'container.command.bad' } }),
    ...(!splitWords(form.command) && { command: { key: 'container.command.bad' } }),
  };
}

/** Applies a valid form to `current`. What the form cannot show, such as a line break in a value, stays unless it was edited. */
export function buildContainerSettings(form: ContainerForm, current: ContainerSettings = {}): ContainerSettings {
  const words = (field: 'entrypoint' | 'command') => {
    if (form[field] === joinWords(current[field])) return current[field];
    return form[field].trim() === '' ? undefined : splitWords(form[field]);
  };
  const stored = new Map(Object.entries(current.environment ?? {}).map(([name, value]) => [`${name}=${showValue(value)}`, value]));
  const variable = (line: string) => [line.slice(0, line.indexOf('=')), stored.get(line) ?? line.slice(line.indexOf('=') + 1)] as const;
  const settings = {
    ...current,
    environment: Object.fromEntries(lines(form.environment).map(variable)),
    volumes: Object.fromEntries(volumePaths(form).map((path) => [path, current.volumes?.[path] ?? 0])),
    entrypoint: words('entrypoint'),
    command: words('command'),
    user: form.user.trim() || undefined,
    restart: RESTART_POLICIES.find((policy) => policy === form.restart && policy !== 'on_failure'),
  };
  return Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== undefined));
}

const showValue = (value: string) => value.replace(/\r\n?|\n/g, '⏎');

const volumePaths = ({ volumes }: ContainerForm) => lines(volumes).map((line) => line.trim().replace(/(.)\/$/, '$1'));

function lines(text: string): string[] {
  return text
    .split(/[\r\n]/)
    .map((line) => line.trimStart())
    .filter((line) => line !== '' && !line.startsWith('#'));
}

function joinWords(words: readonly string[] = []): string {
  return words.map((word) => (/^[^\s'"\\]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`)).join(' ');
}

/** Splits as a shell does, without expanding anything. Returns undefined if a quote is not closed. */
function splitWords(line: string): string[] | undefined {
  const word = /(?:'[^']*'|"(?:\\.|[^"\\])*"|\\.|[^\s'"\\])+/gs;
  if (line.replace(word, '').trim() !== '') return undefined;
  const unquote = (_: string, single?: string, double?: string, escaped?: string) => single ?? double?.replace(/\\(["\\$`])/g, '$1') ?? escaped ?? '';
  return (line.match(word) ?? []).map((text) => text.replace(/'([^']*)'|"((?:\\.|[^"\\])*)"|\\(.)/gs, unquote));
}
