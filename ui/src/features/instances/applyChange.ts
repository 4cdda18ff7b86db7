import type { Instance, InstanceUpdate } from '../../api/generated/contract';
import { findInstance } from '../../domain/pool';
import type { Session } from '../../session';
import { needsRestart } from './changeEffects';

/** Sends an update to the instance's current host, and announces a restart in a toast. */
export async function applyChange(session: Session, instance: Instance, change: InstanceUpdate): Promise<void> {
  const host = findInstance(session.pool.getState().pool, instance.id)?.host;
  if (!host) return;
  const toasts = session.toasts.getState();
  const values = { name: change.name ?? instance.spec.name };
  const willRestart = instance.wanted_running && needsRestart(change, instance);
  // The call returns only after the instance has stopped.
  const restartToast = willRestart ? toasts.show({ kind: 'said', message: { key: 'change.restarts', values } }) : undefined;
  try {
    await session.platform.call('instance_update', { machine: host.id, instance: instance.id, change });
  } catch (thrown) {
    // The host refuses an edit before it shuts the instance down.
    if (restartToast !== undefined) toasts.dismiss(restartToast);
    throw thrown;
  }
}
