// Dialogs that edit a container registry and the proxy.

import { useState } from 'react';

import type { ProxySettings, Registry } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import type { Message } from '../../domain/message';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, TextArea } from '../../primitives/Field';
import { useSession } from '../../session';
import { useDialogSubmit } from '../../session/useDialogSubmit';
import {
  checkProxy,
  checkRegistry,
  findSourceHost,
  keepsProxyPassword,
  keepsRegistryPassword,
  toProxy,
  toProxyForm,
  toRegistry,
  toRegistryForm,
  type LoginForm,
} from './sourceForms';

/** Edits `stored`, or without it adds a registry that is not among `takenNames`. */
export function RegistryDialog({ stored, takenNames }: { stored: Registry | undefined; takenNames: readonly string[] }) {
  const { platform, pool } = useSession();
  const i18n = useI18n();
  const host = findSourceHost(pool((state) => state.pool.hosts).values())?.id ?? '';
  const { isBusy, close, submit } = useDialogSubmit();
  const [form, setForm] = useState(() => toRegistryForm(stored));

  const request = toRegistry(form);
  const problems = checkRegistry(form, stored, takenNames);
  const format = (problem: Message | undefined) => problem && i18n.format(problem);
  const disabledReason = host === '' ? i18n.t('images.add.no_host') : format(Object.values(problems).find(Boolean));

  const readStored = async () => (await platform.call('list_registries', { host })).find(({ name }) => name === request.name);
  const save = () => void submit(platform.call('registry_save', { host, name: request.name, registry: request }));

  return (
    <EditDialog
      stored={stored}
      readStored={readStored}
      title={stored ? i18n.t('registry.edit.title', { name: stored.name }) : i18n.t('registry.add.title')}
      subtitle={i18n.t('registry.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('change.save'), disabledReason }}
      busyLabel={isBusy ? i18n.t('hardware.saving') : undefined}
      onClose={close}
      onSubmit={save}
    >
      {!stored && (
        <Field
          label={i18n.t('registry.name')}
          value={form.name}
          onValue={(name) => setForm({ ...form, name })}
          hint={i18n.t('registry.name.hint')}
          problem={form.name === '' ? undefined : format(problems.name)}
        />
      )}
      <LoginFields form={form} passwordLabel={i18n.t('registry.password')} keepsPassword={keepsRegistryPassword(form, stored)} onChange={setForm} />
      <Field
        label={i18n.t('registry.mirrors')}
        value={form.mirrors}
        onValue={(mirrors) => setForm({ ...form, mirrors })}
        hint={i18n.t('registry.mirrors.hint')}
        problem={format(problems.mirrors)}
      />
      <Checkbox
        label={i18n.t('registry.plain_http')}
        hint={i18n.t('registry.plain_http.hint')}
        checked={form.isPlainHttp}
        onCheck={(isPlainHttp) => setForm({ ...form, isPlainHttp })}
      />
      {!form.isPlainHttp && (
        <TextArea
          isCode
          rows={5}
          label={i18n.t('registry.ca')}
          value={form.caCertificate}
          onValue={(caCertificate) => setForm({ ...form, caCertificate })}
          hint={i18n.t('registry.ca.hint')}
          problem={format(problems.caCertificate)}
        />
      )}
    </EditDialog>
  );
}

/** Sets the proxy through which hosts and apps download images. */
export function ProxyDialog({ stored }: { stored: ProxySettings | undefined }) {
  const { platform, pool } = useSession();
  const i18n = useI18n();
  const host = findSourceHost(pool((state) => state.pool.hosts).values())?.id ?? '';
  const { isBusy, close, submit } = useDialogSubmit();
  const [form, setForm] = useState(() => toProxyForm(stored));

  const problems = checkProxy(form, stored);
  const format = (problem: Message | undefined) => problem && i18n.format(problem);
  const disabledReason = host === '' ? i18n.t('images.add.no_host') : format(Object.values(problems).find(Boolean));

  const readStored = async () => (await platform.call('get_proxy', { host })) ?? undefined;
  const save = () => void submit(platform.call('proxy_save', { host, proxy: toProxy(form) }));

  return (
    <EditDialog
      stored={stored}
      readStored={readStored}
      title={i18n.t('proxy.dialog.title')}
      subtitle={i18n.t('proxy.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t('change.save'), disabledReason }}
      busyLabel={isBusy ? i18n.t('hardware.saving') : undefined}
      onClose={close}
      onSubmit={save}
    >
      <Field
        label={i18n.t('proxy.url')}
        value={form.url}
        onValue={(url) => setForm({ ...form, url })}
        hint={i18n.t('proxy.url.hint')}
        problem={form.url === '' ? undefined : format(problems.url)}
      />
      <LoginFields form={form} passwordLabel={i18n.t('proxy.password')} keepsPassword={keepsProxyPassword(form, stored)} onChange={setForm} />
      <Field
        label={i18n.t('proxy.exceptions')}
        value={form.exceptions}
        onValue={(exceptions) => setForm({ ...form, exceptions })}
        hint={i18n.t('proxy.exceptions.hint')}
        problem={format(problems.exceptions)}
      />
    </EditDialog>
  );
}

interface LoginFieldsProps<Form> {
  form: Form;
  passwordLabel: string;
  /** Whether an empty password stands for the stored one. */
  keepsPassword: boolean;
  onChange: (form: Form) => void;
}

function LoginFields<Form extends LoginForm>({ form, passwordLabel, keepsPassword, onChange }: LoginFieldsProps<Form>) {
  const i18n = useI18n();

  return (
    <>
      <Field label={i18n.t('sources.user')} value={form.user} onValue={(user) => onChange({ ...form, user })} hint={i18n.t('sources.user.hint')} />
      {form.user.trim() !== '' && (
        <Field
          type="password"
          autoComplete="new-password"
          label={passwordLabel}
          value={form.password}
          onValue={(password) => onChange({ ...form, password })}
          hint={keepsPassword ? i18n.t('sources.password.keep') : undefined}
        />
      )}
    </>
  );
}
