import type { ApiError } from '../../../api/generated/contract';
import { describeError } from '../../../domain/errors';
import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { Actions, Disclosure, Notice } from '../../../primitives/Panel';

interface SessionErrorProps {
  title: string;
  error: ApiError;
  onReopen: () => void;
  onRetry?: () => void;
}

/** A failure while browsing a backup, with the action that helps: a new session if this one has ended. */
export function SessionError({ title, error, onReopen, onRetry }: SessionErrorProps) {
  const i18n = useI18n();
  const hasEnded = error.code === 'backup_session_not_found';
  const { cause, remedy, details } = describeError(error, i18n);
  return (
    <Notice tone="no">
      <b>{title}</b>
      <p>{i18n.join(cause, remedy)}</p>
      <Disclosure title={i18n.t('details.technical')}>{details}</Disclosure>
      {(hasEnded || onRetry) && (
        <Actions>
          <Button onClick={hasEnded ? onReopen : onRetry}>{i18n.t(hasEnded ? 'backup_files.reopen' : 'backup_files.retry')}</Button>
        </Actions>
      )}
    </Notice>
  );
}
