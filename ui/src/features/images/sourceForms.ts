// Form models for a registry and for the proxy.

import type { PoolHost, ProxySettings, Registry } from '../../api/generated/contract';
import { sharesImages } from '../../domain/images';
import type { Message } from '../../domain/message';
import { hostsAcceptingImages } from './poolImages';

/** Returns the host by way of which the registries and the proxy are read and changed. */
export function findSourceHost(hosts: Iterable<PoolHost>): PoolHost | undefined {
  const candidates = hostsAcceptingImages([...hosts]);
  return candidates.find(sharesImages) ?? candidates[0];
}

export interface LoginForm {
  readonly user: string;
  readonly password: string;
}

export interface RegistryForm extends LoginForm {
  readonly name: string;
  readonly mirrors: string;
  readonly isPlainHttp: boolean;
  readonly caCertificate: string;
}

export interface ProxyForm extends LoginForm {
  readonly url: string;
  readonly exceptions: string;
}

type Problems<Form> = Readonly<Partial<Record<keyof Form, Message | undefined>>>;

const REGISTRY_NAME = /^[a-z0-9]([a-z0-9.-]*[a-z0-9])?(:\d{1,5})?$/i;
const PROXY_URL = /^https?:\/\/[\w.:[\]-]+\/?$/i;
const PROXY_EXCEPTION = /^\*?[\w.:/[\]-]+$/;

function splitList(text: string): string[] {
  return text.split(/[\s,，]+/).filter((entry) => entry !== '');
}

/** A host keeps the stored password if a request has none. */
function toLogin({ user, password }: LoginForm): Pick<Registry, 'user' | 'password'> {
  return user.trim() === '' ? { user: null } : { user: user.trim(), ...(password !== '' && { password }) };
}

function passwordProblem({ user, password }: LoginForm, keepsPassword: boolean): Message | undefined {
  const isMissing = user.trim() !== '' && password === '' && !keepsPassword;
  return isMissing ? { key: 'sources.password.missing' } : undefined;
}

export function toRegistryForm(stored: Registry | undefined): RegistryForm {
  return {
    name: stored?.name ?? '',
    user: stored?.user ?? '',
    password: '',
    mirrors: stored?.mirrors.join(', ') ?? '',
    isPlainHttp: stored?.plain_http ?? false,
    caCertificate: stored?.ca_certificate ?? '',
  };
}

export function toRegistry(form: RegistryForm): Registry {
  const caCertificate = form.isPlainHttp ? '' : form.caCertificate.trim();
  return { name: form.name.trim(), ...toLogin(form), ca_certificate: caCertificate || null, plain_http: form.isPlainHttp, mirrors: splitList(form.mirrors) };
}

/** The stored password belongs to the stored user. */
export function keepsRegistryPassword(form: RegistryForm, stored: Registry | undefined): boolean {
  return stored?.user === form.user.trim();
}

/** `takenNames` are those of the other registries. */
export function checkRegistry(form: RegistryForm, stored: Registry | undefined, takenNames: readonly string[]): Problems<RegistryForm> {
  const { name, mirrors, ca_certificate: caCertificate } = toRegistry(form);
  const takenProblem: Message | undefined = takenNames.includes(name) ? { key: 'registry.name.taken' } : undefined;

  return {
    // The host has accepted a stored name.
    name: stored || REGISTRY_NAME.test(name) ? takenProblem : { key: 'registry.name.bad' },
    password: passwordProblem(form, keepsRegistryPassword(form, stored)),
    mirrors: mirrors.every((mirror) => REGISTRY_NAME.test(mirror)) ? undefined : { key: 'registry.name.bad' },
    caCertificate: caCertificate === null || caCertificate.includes('-----BEGIN CERTIFICATE-----') ? undefined : { key: 'registry.ca.bad' },
  };
}

export function toProxyForm(stored: ProxySettings | undefined): ProxyForm {
  return { url: stored?.url ?? '', user: stored?.user ?? '', password: '', exceptions: stored?.exceptions.join(', ') ?? '' };
}

export function toProxy(form: ProxyForm): ProxySettings {
  return { url: form.url.trim(), ...toLogin(form), exceptions: splitList(form.exceptions) };
}

/** A host does not send the stored password to another proxy. */
export function keepsProxyPassword(form: ProxyForm, stored: ProxySettings | undefined): boolean {
  return stored?.user === form.user.trim() && stored.url === form.url.trim();
}

export function checkProxy(form: ProxyForm, stored: ProxySettings | undefined): Problems<ProxyForm> {
  const { url, exceptions } = toProxy(form);
  const entry = exceptions.find((exception) => !PROXY_EXCEPTION.test(exception));

  return {
    url: PROXY_URL.test(url) ? undefined : { key: 'proxy.url.bad' },
    password: passwordProblem(form, keepsProxyPassword(form, stored)),
    exceptions: entry === undefined ? undefined : { key: 'proxy.exceptions.bad', values: { entry } },
  };
}
