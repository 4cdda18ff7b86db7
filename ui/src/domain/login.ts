import type { Instance, PoolMachine, Template } from '../api/generated/contract';
import type { Pool } from './pool';
import { SSH_PORT } from './ports';

/**
 * What to type for a shell on an instance; undefined where its SSH cannot be reached. Through the instance's machine, where that is another one: to
 * its address, or else to its published port. Its host key is remembered under the instance's id: names and ports are used again, and another server
 * behind one is no attack.
 */
export function sshCommand({ address: machine }: PoolMachine, instance: Instance): string | undefined {
  const { id, spec, address, started_at: startedAt } = instance;
  const user = spec.first_boot?.user;
  if (user === undefined || startedAt === null) return undefined;
  const port = sshPort(instance);
  const to = address === undefined ? port && `-p ${String(port.host)} ${user}@127.0.0.1` : `${user}@${address}`;
  if (to === undefined) return undefined;
  const through = machine.kind === 'ssh' ? ` -J ${jump(machine)}` : '';
  return `ssh${through} -o HostKeyAlias=${id} ${to}`;
}

/**
 * What to type in an instance's local network, where it has an address there. Undefined on this computer: a machine does not reach its own
 * instances at that address, unless its way out is a bridge.
 */
export function lanSshCommand({ address: machine }: PoolMachine, { id, spec, lan_address: address }: Instance): string | undefined {
  const user = spec.first_boot?.user;
  return machine.kind === 'ssh' && user !== undefined && address !== undefined ? `ssh -o HostKeyAlias=${id} ${user}@${address}` : undefined;
}

/** The user that an instance was told to make, while nothing shows that it has the cloud-init to do so. The catalogue's systems all have it. */
export function unprovenUser({ spec, first_boot: told }: Instance, templates: readonly Template[]): string | undefined {
  // A first boot that has not ended is only one that the agent waits for.
  const hasCloudInit = told?.has_ended === true || templates.some(({ catalogue }) => catalogue?.name === spec.image);
  return hasCloudInit ? undefined : spec.first_boot?.user;
}

/** Whether the app itself can log in to an instance: through its published port. */
export function letsAppIn(instance: Instance): boolean {
  return instance.spec.first_boot !== undefined && sshPort(instance) !== undefined;
}

/** Whether an instance answers to its name: of several with one name the first that was made does. */
export function hasItsName({ instances }: Pool, { id, spec, created_at: createdAt }: Instance): boolean {
  const isEarlier = (other: Instance) =>
    other.id !== id && other.spec.name === spec.name && (other.created_at < createdAt || (other.created_at === createdAt && other.id < id));
  return ![...instances.values()].flat().some(isEarlier);
}

function sshPort({ ports }: Instance) {
  return ports.find(({ guest }) => guest === SSH_PORT);
}

function jump({ user, host, port }: { user: string | null; host: string; port: number | null }): string {
  const named = host.includes(':') && port !== null ? `[${host}]` : host;
  return `${user === null ? '' : `${user}@`}${named}${port === null ? '' : `:${String(port)}`}`;
}
