import { useI18n } from '../../i18n/useI18n';
import { Dialog } from '../../primitives/Dialog';
import { Checkbox } from '../../primitives/Field';
import { Notice, Stack } from '../../primitives/Panel';
import { useCloseDialog } from '../../session/useCloseDialog';
import { usePractice, useRestrictions } from '../../session/usePractice';
import { usePracticeActions } from './usePracticeActions';

const SWITCHES = ['high_availability', 'rebalancing', 'power_saving'] as const;

/** Turns on or off what the pool does by itself. Each change applies immediately. */
export function AutomationDialog() {
  const i18n = useI18n();
  const close = useCloseDialog();
  const automation = usePractice().store(({ snapshot }) => snapshot.automation);
  const restriction = useRestrictions()('set_automation');
  const { apply } = usePracticeActions();
  return (
    <Dialog sheet title={i18n.t('practice.automation')} subtitle={i18n.t('practice.automation.line')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <Stack>
        {restriction !== undefined && <Notice tone="warn">{restriction}</Notice>}
        {SWITCHES.map((name) => (
          <Checkbox
            key={name}
            label={i18n.t(`practice.automation.${name}`)}
            hint={i18n.t(`practice.automation.${name}.hint`)}
            checked={automation[name]}
            disabled={restriction !== undefined}
            onCheck={(isOn) => apply({ kind: 'set_automation', automation: { ...automation, [name]: isOn } })}
          />
        ))}
      </Stack>
    </Dialog>
  );
}
