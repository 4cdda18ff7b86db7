import { useState } from 'react';

import { highestOrdinalMember } from '../../domain/serviceMembers';
import { type ReportedService, listServices } from '../../domain/services';
import { useI18n } from '../../i18n/useI18n';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';

/** Confirms the removal of one member from a stateful service. */
export function RemoveMemberDialog({ id }: { id: string }) {
  const pool = useSession().pool((state) => state.pool);
  const reported = listServices(pool).find(({ service }) => service.id === id);
  return reported ? <RemoveMemberForm reported={reported} /> : null;
}

function RemoveMemberForm({ reported: { service, host } }: { reported: ReportedService }) {
  const session = useSession();
  const i18n = useI18n();
  // Captured when the dialog opens, so that the member to be removed cannot change before the user confirms.
  const [scale] = useState(service.scale);
  const { isBusy, close, submit } = useDialogSubmit();
  const count = scale.members_max - 1;
  const memberToRemove = highestOrdinalMember({ ...service, scale });
  const handleSubmit = () =>
    submit(session.platform.call('service_scale', { machine: host.id, service: service.id, scale: { members_min: count, members_max: count } }));
  return (
    <FormDialog
      title={i18n.t('stacks.fewer.ask', { name: memberToRemove?.name ?? `${service.name}-${String(scale.members_max)}` })}
      subtitle={i18n.t('stacks.fewer.line', { service: service.name, count })}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('stacks.fewer.yes'), disabledReason: undefined, isDanger: true }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      onClose={close}
      onSubmit={() => {
        if (!isBusy) void handleSubmit();
      }}
    >
      <p>{i18n.t('stacks.fewer.kept')}</p>
      {memberToRemove?.is_primary === true && <Notice tone="warn">{i18n.t('stacks.fewer.primary')}</Notice>}
    </FormDialog>
  );
}
