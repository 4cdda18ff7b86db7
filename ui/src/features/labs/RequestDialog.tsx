import type { ReactNode } from 'react';

import { formatError } from '../../domain/errors';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useRequest } from '../../session/useRequest';

interface RequestDialogProps {
  title: string;
  subtitle: string;
  submitLabel: string;
  disabledReason?: string | undefined;
  isDanger?: boolean;
  request: () => Promise<unknown>;
  onDone: () => void;
  onClose: () => void;
  children: ReactNode;
}

/** A form that sends one request, and stays open with the cause if that fails. */
export function RequestDialog({ title, subtitle, submitLabel, disabledReason, isDanger = false, request, onDone, onClose, children }: RequestDialogProps) {
  const i18n = useI18n();
  const { isBusy, error, run } = useRequest();

  return (
    <FormDialog
      title={title}
      subtitle={subtitle}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: submitLabel, disabledReason, isDanger }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => {
        if (disabledReason === undefined) run(() => request().then(onDone).then(onClose));
      }}
    >
      {children}
    </FormDialog>
  );
}
