import { useState } from 'react';

import type { LdapSettings } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { formatError } from '../../domain/errors';
import { NEW_USER_QUOTA } from '../../domain/webConsole';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, TextArea } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useRequest } from '../../session/useRequest';
import { RoleGroupFields } from './RoleGroupFields';

const NEW_DIRECTORY: LdapSettings = { servers: [], user: '', password: '', roles: {}, quota: NEW_USER_QUOTA };

interface LdapDialogProps {
  host: string;
  current: LdapSettings | undefined;
  onSaved: () => void;
  onClose: () => void;
}

/** Form that sets or removes the web console's LDAP directory. The agent tries the settings before it stores them. */
export function LdapDialog({ host, current, onSaved, onClose }: LdapDialogProps) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [isUsed, setUsed] = useState(true);
  const [form, setForm] = useState(current ?? NEW_DIRECTORY);
  const [serverList, setServerList] = useState(form.servers.join(' '));
  const { isBusy, error, run } = useRequest();
  const change = (part: Partial<LdapSettings>) => setForm({ ...form, ...part });

  const save = async () => {
    const servers = [...(serverList.normalize('NFKC').match(/[^\s,;、]+/g) ?? [])];
    if (isUsed) await platform.call('set_web_console_ldap', { host, request: { ...form, servers } });
    else await platform.call('remove_web_console_ldap', { host });
    onSaved();
    onClose();
  };
  return (
    <EditDialog
      stored={current}
      readStored={async () => (await platform.call('get_web_console', { host })).ldap}
      title={i18n.t('web_console.ldap.title')}
      subtitle={i18n.t('web_console.ldap.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(isUsed ? 'web_console.ldap.save' : 'web_console.save'), disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => run(save)}
    >
      {current && <Checkbox label={i18n.t('web_console.ldap.use')} checked={isUsed} onCheck={setUsed} />}
      {isUsed ? (
        <>
          <Field
            required
            label={i18n.t('web_console.ldap.servers')}
            hint={i18n.t('web_console.ldap.servers.hint')}
            value={serverList}
            onValue={setServerList}
          />
          <Field
            required
            label={i18n.t('web_console.ldap.user')}
            hint={i18n.t('web_console.ldap.user.hint')}
            value={form.user}
            onValue={(user) => change({ user })}
          />
          <Field
            required={!current}
            type="password"
            autoComplete="new-password"
            label={i18n.t('web_console.ldap.password')}
            hint={current && i18n.t('web_console.ldap.password.kept')}
            value={form.password}
            onValue={(password) => change({ password })}
          />
          <TextArea
            isCode
            rows={3}
            label={i18n.t('web_console.ldap.ca')}
            hint={i18n.t('web_console.ldap.ca.hint')}
            value={form.ca_certificate ?? ''}
            onValue={(text) => change({ ca_certificate: text })}
          />
          <p>{i18n.t('web_console.ldap.roles')}</p>
          <RoleGroupFields roles={form.roles} onChange={(roles) => change({ roles })} />
        </>
      ) : (
        <Notice tone="warn">{i18n.t('web_console.ldap.removed')}</Notice>
      )}
    </EditDialog>
  );
}
