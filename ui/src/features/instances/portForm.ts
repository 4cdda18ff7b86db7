// Form model for adding or editing one port forward.

import { SPEC_BOUNDS, type Bounds, type Instance, type PoolHost, type PortForwardSpec } from '../../api/generated/contract';
import { validateInteger } from '../../domain/bounds';
import type { Message } from '../../domain/message';
import { accessFor, audienceOfPort, editPortsDisabledReason, forwardsOf, type Audience, type Transport } from '../../domain/ports';
import { parseInteger } from '../../domain/userInput';

const PORT_BOUNDS: Bounds = { min: 1, max: 65_535 };

export interface PortForm {
  readonly guest: string;
  /** Empty to let the host choose. */
  readonly host: string;
  readonly audience: Audience;
}

export function formFromPort(port: PortForwardSpec | undefined): PortForm {
  return { guest: String(port?.guest ?? ''), host: String(port?.host ?? ''), audience: audienceOfPort(port) };
}

/** Returns the validation error for a port, if any. `others` are the instance's other forwards. */
export function validatePort(field: 'guest' | 'host', form: PortForm, others: readonly PortForwardSpec[]): Message | undefined {
  if (field === 'host' && form.host.trim() === '') return undefined;
  const isDuplicate = others.some((other) => other[field] === parseInteger(form[field]));
  return isDuplicate ? { key: 'port_forward.duplicate' } : validateInteger(form[field], PORT_BOUNDS);
}

/** Returns the forward that the form describes, or undefined if a field is invalid. */
export function portFromForm(form: PortForm, others: readonly PortForwardSpec[]): PortForwardSpec | undefined {
  const guest = parseInteger(form.guest);
  if (guest === undefined || validatePort('guest', form, others) || validatePort('host', form, others)) return undefined;
  return { guest, host: parseInteger(form.host) ?? null, ...accessFor(form.audience) };
}

/** Returns why no port forward can be added, or undefined if one can. Without `transport`, either protocol will do. */
export function addPortDisabledReason(host: PoolHost, instance: Instance, transport?: Transport): Message | undefined {
  if (transport === undefined) return addPortDisabledReason(host, instance, 'udp') && addPortDisabledReason(host, instance, 'tcp');
  const { max } = SPEC_BOUNDS.ports;
  return (
    editPortsDisabledReason(host, instance) ?? (forwardsOf(instance.spec, transport).length >= max ? { key: 'port_forward.full', values: { max } } : undefined)
  );
}
