import { useState, type ReactNode } from 'react';

import type { Action } from '../../api/generated/practice';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useCloseDialog } from '../../session/useCloseDialog';
import { useRestrictions } from '../../session/usePractice';
import { usePracticeActions } from './usePracticeActions';

interface ActionFormProps {
  title: string;
  subtitle: string;
  submitLabel: string;
  /** The action that the form describes, or false while the form is incomplete. */
  action: Action | false;
  children: ReactNode;
}

/** A form that applies one action. The simulator checks the values, and its refusal appears beside the button. */
export function ActionForm({ title, subtitle, submitLabel, action, children }: ActionFormProps) {
  const i18n = useI18n();
  const close = useCloseDialog();
  const restrictionOn = useRestrictions();
  const { tryApply } = usePracticeActions();
  const [refusal, setRefusal] = useState<string>();
  const submit = () => {
    if (!action) return;
    const reason = tryApply(action);
    if (reason === undefined) close();
    else setRefusal(reason);
  };
  return (
    <FormDialog
      title={title}
      subtitle={subtitle}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: submitLabel, disabledReason: action ? restrictionOn(action.kind) : i18n.t('practice.form.incomplete') }}
      note={<div role="alert">{refusal !== undefined && <Notice tone="no">{refusal}</Notice>}</div>}
      onClose={close}
      onSubmit={submit}
    >
      {children}
    </FormDialog>
  );
}
