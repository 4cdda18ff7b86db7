import type { HardwareConfig } from '../../../api/generated/contract';
import { useSession } from '../../../session';
import { showCommandError } from '../../../session/instances';
import type { InstanceProps } from '../useInstance';

/** The hardware commands for buttons that act without a form. A failure is shown in a toast. */
export function useHardwareCommands({ host, instance }: InstanceProps) {
  const { platform, toasts } = useSession();
  const target = { machine: host.id, instance: instance.id };
  const showError = (thrown: unknown) => showCommandError(toasts, thrown);
  return {
    set: (config: HardwareConfig) => void platform.call('hardware_set', { ...target, config }).catch(showError),
    discard: () => void platform.call('hardware_discard', target).catch(showError),
  };
}
