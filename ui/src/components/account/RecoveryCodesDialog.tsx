import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { CopyableCode } from '../../primitives/CopyableCode';
import { Dialog } from '../../primitives/Dialog';
import { Stack } from '../../primitives/Panel';

/** Shows new recovery codes. It cannot be dismissed by accident, because they are shown only once. */
export function RecoveryCodesDialog({ codes, onSaved }: { codes: readonly string[]; onSaved: () => void }) {
  const i18n = useI18n();
  return (
    <Dialog title={i18n.t('account.recovery')} subtitle={i18n.t('account.recovery.line')}>
      <Stack>
        <CopyableCode label={i18n.t('account.recovery')} text={codes.join('\n')} copyLabels={[i18n.t('commands.copy'), i18n.t('commands.copied')]} />
        <Button kind="primary" onClick={onSaved}>
          {i18n.t('account.recovery.saved')}
        </Button>
      </Stack>
    </Dialog>
  );
}
