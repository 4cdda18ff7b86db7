import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import type { IconName } from '../../primitives/Icon';
import type { ButtonAction, InstanceControls } from './context';
import { disabledReason } from './rules';

interface ActionButtonProps {
  controls: InstanceControls;
  action: ButtonAction;
  icon: IconName;
  /** Highlights the button while it is available. */
  isPrimary?: boolean;
  /** Replaces the action's usual name. */
  label?: string;
}

/** Requests an action, or says why it is unavailable. */
export function ActionButton({ controls: { instance, role, blocker, request }, action, icon, isPrimary = false, label }: ActionButtonProps) {
  const i18n = useI18n();
  const reason = disabledReason(action, instance, role);
  return (
    <Button
      icon={icon}
      kind={isPrimary && !reason ? 'primary' : 'plain'}
      disabledReason={reason ? i18n.format(reason) : blocker}
      onClick={() => request(action)}
    >
      {label ?? i18n.t(`portal.action.${action.kind}`)}
    </Button>
  );
}
