import { useState } from 'react';

import type { ApiError, StartImport } from '../../api/generated/contract';
import { useI18n } from '../../i18n/useI18n';
import { toCommandRefused } from '../../platform/platform';
import { Field } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useQuery } from '../../session/useQuery';
import { ImportError } from './ImportError';

/** Repeats the request of an import whose host has lost the password, or was refused with it. */
export function ResumeDialog({ host, id, name }: { host: string; id: string; name: string }) {
  const session = useSession();
  const i18n = useI18n();
  const close = useCloseDialog();
  const { data: request, error: loadError } = useQuery('import_request_get', { id });
  const [password, setPassword] = useState('');
  const [attempt, setAttempt] = useState<{ readonly isBusy: boolean; readonly error?: ApiError }>({ isBusy: false });
  const server = request?.source.server;
  const resume = (saved: StartImport) => {
    setAttempt({ isBusy: true });
    const source = server && password !== '' ? { ...saved.source, server: { ...server, password } } : saved.source;
    session.imports
      .start(host, id, { ...saved, source })
      .then(close, (thrown: unknown) => setAttempt({ isBusy: false, error: toCommandRefused(thrown, '').error }));
  };
  const error = attempt.error ?? loadError;
  // The dialog focuses its first field when it opens.
  if (request === undefined && !loadError) return null;
  return (
    <FormDialog
      title={i18n.t('import.resume.title', { name })}
      subtitle={i18n.t('import.resume.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('import.resume'), disabledReason: request ? undefined : i18n.t('import.resume.unknown') }}
      busyLabel={attempt.isBusy ? i18n.t('import.review.busy') : undefined}
      note={error && <ImportError error={error} />}
      onClose={close}
      onSubmit={() => {
        if (request && !attempt.isBusy) resume(request);
      }}
    >
      {request === null && <Notice tone="warn">{i18n.t('import.resume.unknown')}</Notice>}
      {server && (
        <Field
          label={i18n.t('import.resume.password', { login: `${server.user}@${server.address}` })}
          type="password"
          hint={i18n.t('import.resume.password.hint')}
          value={password}
          onValue={setPassword}
        />
      )}
    </FormDialog>
  );
}
