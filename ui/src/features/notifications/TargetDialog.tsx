import { useState } from 'react';

import type { NotificationSettings, NotificationSeverity, PoolNotificationTarget } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { SEVERITIES } from '../../domain/notifications';
import { useI18n } from '../../i18n/useI18n';
import { Field, Select } from '../../primitives/Field';
import { FormDialog } from '../../primitives/FormDialog';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useRequest } from '../../session/useRequest';

interface TargetDialogProps {
  host: string;
  /** Undefined while they are loading. */
  settings: NotificationSettings | undefined;
  current: PoolNotificationTarget | undefined;
  onSaved: () => void;
  onClose: () => void;
}

/** Form that adds a notification target, or changes which notifications one gets. */
export function TargetDialog({ host, settings, current, onSaved, onClose }: TargetDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [id] = useState(() => current?.id ?? crypto.randomUUID());
  const [address, setAddress] = useState('');
  const [severity, setSeverity] = useState<NotificationSeverity>(current?.min_severity ?? 'info');
  const { isBusy, error, run } = useRequest();

  const needsMailServer = settings !== undefined && !settings.mail_server && /^[^/]+@[^/]+$/.test(address);

  const save = async () => {
    const request = { min_severity: severity, ...(!current && { address: address.trim() }) };
    await platform.call('set_pool_notification_target', { host, id, request });
    onSaved();
    onClose();
  };

  return (
    <FormDialog
      title={current?.address ?? i18n.t('notify.add.title')}
      subtitle={i18n.t('notify.line')}
      submit={{
        label: i18n.t(current ? 'notify.save' : 'notify.submit'),
        disabledReason: !current && address.trim() === '' ? i18n.t('notify.target.missing') : undefined,
      }}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => run(save)}
    >
      {!current && (
        <Field
          label={i18n.t('notify.target')}
          hint={i18n.t(needsMailServer ? 'notify.target.no_mail_server' : 'notify.target.hint')}
          value={address}
          onValue={setAddress}
        />
      )}
      <Select
        label={i18n.t('notify.severity')}
        hint={i18n.t('notify.severity.hint')}
        value={severity}
        options={SEVERITIES.map((value) => ({ value, label: i18n.t(`notify.severity.${value}`) }))}
        onValue={(value) => setSeverity(value as NotificationSeverity)}
      />
    </FormDialog>
  );
}
