import { useState } from 'react';

import { EndDateField } from '../../components/EndDate';
import { classEnd, endOfDay, isUnusableEndDay, toDayInput, withEnd, type SchoolClass } from '../../domain/users';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/** Sets the end date of every member of a class. */
export function ClassEndDateDialog({ schoolClass }: { schoolClass: SchoolClass }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const { isBusy, close, submit } = useDialogSubmit();
  const [day, setDay] = useState(() => toDayInput(classEnd(schoolClass)));
  const isInvalid = isUnusableEndDay(day, useNow(60_000));
  const save = async () => {
    // Saving replaces whole users, so stale settings would undo a colleague's change or revive a removed student.
    const { users } = await platform.call('users_list', {});
    const specs = users.filter(({ spec }) => spec.class === schoolClass.name).map(({ spec }) => withEnd(spec, endOfDay(day)));
    await platform.call('users_save', { request: { users: specs, update_existing: true } });
  };
  return (
    <FormDialog
      title={i18n.t('classes.date.title', { name: schoolClass.name })}
      subtitle={i18n.t('classes.date.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('classes.date.submit'), disabledReason: isInvalid ? i18n.t('users.end.past') : undefined }}
      busyLabel={isBusy ? i18n.t('users.saving') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isInvalid && !isBusy) void submit(save());
      }}
    >
      <EndDateField day={day} onDay={setDay} isInvalid={isInvalid} />
    </FormDialog>
  );
}
