import { useI18n } from '../i18n/useI18n';
import { Button } from '../primitives/Button';
import { useSession } from '../session';

/** The entry point of importing VMs. */
export function ImportVmsButton() {
  const session = useSession();
  const i18n = useI18n();
  if (!session.supports('import')) return null;
  return (
    <Button icon="import" title={i18n.t('import.open.line')} onClick={session.imports.open}>
      {i18n.t('import.open')}
    </Button>
  );
}
