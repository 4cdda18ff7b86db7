import type { Session } from '.';
import { listGateways } from '../domain/ingress';
import { showCommandError } from './instances';

/** Stops forwarding one public port. The request replaces the whole list, so it is built from the latest state. */
export async function removeIngressForward({ platform, pool, toasts }: Session, gatewayId: string, publicPort: number): Promise<void> {
  const gateway = listGateways(pool.getState().pool).find(({ machine }) => machine === gatewayId);
  if (!gateway) return;
  try {
    await platform.call('ingress_ports_set', { door: gatewayId, ports: gateway.ports.filter(({ port }) => port !== publicPort) });
  } catch (thrown) {
    showCommandError(toasts, thrown);
  }
}
