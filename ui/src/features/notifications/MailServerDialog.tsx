import { useState } from 'react';

import type { MailServer } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { formatError } from '../../domain/errors';
import {
  createMailServerDraft,
  keepsStoredSecrets,
  MAIL_AUTHENTICATIONS,
  MAIL_PORTS,
  MAIL_PROVIDERS,
  toMailServer,
  type MailAuthentication,
  type MailProvider,
  type MailServerDraft,
} from '../../domain/notifications';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select, TextArea } from '../../primitives/Field';
import { Disclosure, Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useRequest } from '../../session/useRequest';

const ENCRYPTIONS = ['starttls', 'tls', 'none'] as const;

interface MailServerDialogProps {
  host: string;
  current: MailServer | undefined;
  onSaved: () => void;
  onClose: () => void;
}

/** Form that sets or removes the SMTP server through which all hosts send email. */
export function MailServerDialog({ host, current, onSaved, onClose }: MailServerDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [isUsed, setUsed] = useState(true);
  const [draft, setDraft] = useState(() => createMailServerDraft(current));
  const { isBusy, error, run } = useRequest();

  const edit = (changes: Partial<MailServerDraft>) => setDraft((last) => ({ ...last, ...changes }));
  const fields = { draft, edit, stored: current };

  const save = async () => {
    if (isUsed) await platform.call('set_mail_server', { host, request: toMailServer(draft) });
    else await platform.call('remove_mail_server', { host });
    onSaved();
    onClose();
  };

  return (
    <EditDialog
      stored={current}
      readStored={async () => (await platform.call('get_notification_settings', { host })).mail_server}
      title={i18n.t('notify.mail')}
      subtitle={i18n.t('notify.mail.line')}
      submit={{ label: i18n.t('notify.save'), disabledReason: undefined }}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => run(save)}
    >
      {current && <Checkbox label={i18n.t('notify.mail.use')} checked={isUsed} onCheck={setUsed} />}
      {isUsed && (
        <>
          <Select
            label={i18n.t('notify.mail.provider')}
            hint={i18n.t(`notify.mail.provider.${draft.provider}.hint`)}
            value={draft.provider}
            options={MAIL_PROVIDERS.map((value) => ({ value, label: i18n.t(`notify.mail.provider.${value}`) }))}
            onValue={(value) => edit({ provider: value as MailProvider })}
          />
          <Field required label={i18n.t('notify.mail.sender')} value={draft.sender} onValue={(sender) => edit({ sender })} />
          {draft.provider === 'microsoft365' && (
            <>
              <Field required label={i18n.t('notify.mail.tenant')} value={draft.tenant} onValue={(tenant) => edit({ tenant })} />
              <ClientFields {...fields} />
            </>
          )}
          {draft.provider === 'gmail' && <SecretField {...fields} name="password" label={i18n.t('notify.mail.app_password')} />}
          {draft.provider === 'other' && <ServerFields {...fields} />}
        </>
      )}
    </EditDialog>
  );
}

interface FieldsProps {
  draft: MailServerDraft;
  edit: (changes: Partial<MailServerDraft>) => void;
  stored: MailServer | undefined;
}

function ServerFields(fields: FieldsProps) {
  const { draft, edit } = fields;
  const i18n = useI18n();

  // The port follows the encryption until the user enters another one.
  const setEncryption = (encryption: MailServerDraft['encryption']) =>
    edit({ encryption, ...(Number(draft.port) === MAIL_PORTS[draft.encryption] && { port: String(MAIL_PORTS[encryption]) }) });

  return (
    <>
      <Field required label={i18n.t('notify.mail.host')} placeholder="smtp.example.org" value={draft.host} onValue={(host) => edit({ host })} />
      <Select
        label={i18n.t('notify.mail.encryption')}
        value={draft.encryption}
        options={ENCRYPTIONS.map((value) => ({ value, label: i18n.t(`notify.mail.encryption.${value}`) }))}
        onValue={(value) => setEncryption(value as MailServerDraft['encryption'])}
      />
      <Field required type="number" min={1} max={65_535} label={i18n.t('notify.mail.port')} value={draft.port} onValue={(port) => edit({ port })} />
      {draft.encryption !== 'none' && (
        <>
          <AuthenticationFields {...fields} />
          <Disclosure title={i18n.t('notify.mail.private_ca')}>
            <TextArea
              isCode
              rows={4}
              label={i18n.t('notify.mail.ca')}
              hint={i18n.t('notify.mail.ca.hint')}
              value={draft.caCertificate}
              onValue={(caCertificate) => edit({ caCertificate })}
            />
          </Disclosure>
        </>
      )}
    </>
  );
}

function AuthenticationFields(fields: FieldsProps) {
  const { draft, edit } = fields;
  const i18n = useI18n();
  return (
    <>
      <Select
        label={i18n.t('notify.mail.authentication')}
        value={draft.authentication}
        options={MAIL_AUTHENTICATIONS.map((value) => ({ value, label: i18n.t(`notify.mail.authentication.${value}`) }))}
        onValue={(value) => edit({ authentication: value as MailAuthentication })}
      />
      {draft.authentication !== 'none' && (
        <Field required label={i18n.t('notify.mail.username')} value={draft.username} onValue={(username) => edit({ username })} />
      )}
      {draft.authentication === 'password' && <SecretField {...fields} name="password" label={i18n.t('notify.mail.authentication.password')} />}
      {draft.authentication === 'oauth2' && (
        <>
          <Field required label={i18n.t('notify.mail.token_url')} value={draft.tokenUrl} onValue={(tokenUrl) => edit({ tokenUrl })} />
          <ClientFields {...fields} />
          <Field label={i18n.t('notify.mail.scope')} value={draft.scope} onValue={(scope) => edit({ scope })} />
          <Checkbox
            label={i18n.t('notify.mail.refresh_token.use')}
            checked={draft.usesRefreshToken}
            onCheck={(usesRefreshToken) => edit({ usesRefreshToken })}
          />
          {draft.usesRefreshToken && <SecretField {...fields} name="refreshToken" label={i18n.t('notify.mail.refresh_token')} />}
        </>
      )}
    </>
  );
}

function ClientFields(fields: FieldsProps) {
  const { draft, edit } = fields;
  const i18n = useI18n();
  return (
    <>
      <Field required label={i18n.t('notify.mail.client_id')} value={draft.clientId} onValue={(clientId) => edit({ clientId })} />
      <SecretField {...fields} name="clientSecret" label={i18n.t('notify.mail.client_secret')} />
    </>
  );
}

function SecretField({ draft, edit, stored, name, label }: FieldsProps & { name: 'password' | 'clientSecret' | 'refreshToken'; label: string }) {
  const i18n = useI18n();
  const isKept = stored !== undefined && keepsStoredSecrets(draft, stored);
  return (
    <Field
      type="password"
      autoComplete="new-password"
      required={!isKept}
      label={label}
      hint={stored && i18n.t(isKept ? 'notify.mail.secret.hint' : 'notify.mail.secret.again')}
      value={draft[name]}
      onValue={(value) => edit({ [name]: value })}
    />
  );
}
