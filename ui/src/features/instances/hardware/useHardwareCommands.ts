import type { HardwareConfig } from '../../../api/generated/contract';
import { useSession } from '../../../session';
import { showCommandError } from '../../../session/instances';
import type { InstanceProps } from '../useInstance';

/** The hardware commands for buttons that act without a form. A failure is shown in a toast. */
export function useHardwareCommands({ host, instance }: InstanceProps) {
  const { platform, toasts } = useSession();
  const showError = (thrown: unknown) => showCommandError(toasts, thrown);
  return {
    set: (config: HardwareConfig) => void platform.call('hardware_set', { machine: host.id, instance: instance.id, config }).catch(showError),
    discard: () => void platform.call('discard_pending_hardware', { host: host.id, id: instance.id }).catch(showError),
  };
}
