import { useI18n } from '../i18n/useI18n';
import { Button } from '../primitives/Button';
import type { Batch } from '../session/useBatch';

/** While a batch runs, says that closing does not stop it, and offers the button that does. */
export function BatchControls<Target>({ batch: { progress, isStopping, stop } }: { batch: Batch<Target> }) {
  const i18n = useI18n();
  if (!progress) return null;
  return (
    <>
      <p>{i18n.t('bulk.continues')}</p>
      {progress.count > 1 && (
        <div>
          <Button small disabledReason={isStopping ? i18n.t('bulk.stopping') : undefined} onClick={stop}>
            {i18n.t('bulk.rest')}
          </Button>
        </div>
      )}
    </>
  );
}
