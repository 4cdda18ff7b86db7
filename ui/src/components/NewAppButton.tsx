import { useI18n } from '../i18n/useI18n';
import { Button } from '../primitives/Button';
import { useSession } from '../session';

/** The entry point of running a Compose file. */
export function NewAppButton() {
  const session = useSession();
  const i18n = useI18n();
  if (!session.supports('guests')) return null;
  return (
    <Button icon="plus" title={i18n.t('apps.new.line')} onClick={() => session.view.getState().openDialog({ kind: 'new_app' })}>
      {i18n.t('apps.new')}
    </Button>
  );
}
