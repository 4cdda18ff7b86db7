import { useState } from 'react';

import type { OidcSettings, WebConsoleProxy, WebConsoleSettings } from '../../api/generated/contract';
import { EditDialog } from '../../components/EditDialog';
import { createHostNamer } from '../../domain/displayNames';
import { formatError } from '../../domain/errors';
import { NEW_USER_QUOTA } from '../../domain/webConsole';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, TextArea } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { useSession } from '../../session';
import { useRequest } from '../../session/useRequest';
import { RoleGroupFields } from './RoleGroupFields';

const DEFAULTS: WebConsoleSettings = { hosts: [], port: 4170, domain: null, session_hours: 12, ssh_keys: [], oidc: null };
const NEW_PROVIDER: OidcSettings = { issuer: '', client_id: '', client_secret: '', groups_claim: null, roles: {}, quota: NEW_USER_QUOTA };

interface WebConsoleDialogProps {
  host: string;
  current: WebConsoleSettings | undefined;
  proxy: WebConsoleProxy | undefined;
  onSaved: () => void;
  onClose: () => void;
}

/** Form that enables the web console or changes its settings. The agent validates them. */
export function WebConsoleDialog({ host, current, proxy, onSaved, onClose }: WebConsoleDialogProps) {
  const { platform, pool } = useSession();
  const i18n = useI18n();
  const candidates = [...pool((state) => state.pool.hosts).values()].flatMap((found) =>
    found.host?.links ? [{ id: found.host.id, name: createHostNamer(i18n).title(found) }] : [],
  );
  const [form, setForm] = useState(current ?? DEFAULTS);
  const { isBusy, error, run } = useRequest();
  const change = (part: Partial<WebConsoleSettings>) => setForm({ ...form, ...part });
  const save = async () => {
    await platform.call('enable_web_console', { host, request: { ...form, ssh_keys: form.ssh_keys.filter((line) => line.trim() !== '') } });
    onSaved();
    onClose();
  };
  const publicPort = proxy?.port ?? form.port;
  const origin = `https://${form.domain ?? '…'}${publicPort === 443 ? '' : `:${String(publicPort)}`}`;
  return (
    <EditDialog
      stored={current}
      readStored={async () => (await platform.call('get_web_console', { host })).settings ?? undefined}
      title={i18n.t('web_console.title')}
      subtitle={i18n.t('web_console.line')}
      closeLabel={i18n.t('dialog.close')}
      cancelLabel={i18n.t('dialog.cancel')}
      submit={{ label: i18n.t(current ? 'web_console.save' : 'web_console.enable'), disabledReason: undefined }}
      busyLabel={isBusy ? i18n.t('dialog.working') : undefined}
      note={error && <Notice tone="no">{formatError(error, i18n)}</Notice>}
      onClose={onClose}
      onSubmit={() => run(save)}
    >
      <Field
        label={i18n.t('web_console.domain')}
        hint={i18n.t('web_console.domain.hint')}
        value={form.domain ?? ''}
        onValue={(text) => change({ domain: text.trim() || null })}
      />
      {current?.domain && current.domain !== form.domain && <Notice tone="warn">{i18n.t('web_console.domain.changed')}</Notice>}
      <Field
        required
        type="number"
        min={1}
        max={65_535}
        label={i18n.t('web_console.port')}
        value={String(form.port || '')}
        onValue={(text) => change({ port: Number(text) })}
      />
      <Checkbox
        label={i18n.t('exposure.public')}
        hint={i18n.t('exposure.public.hint')}
        checked={form.public === true}
        onCheck={(isPublic) => change({ public: isPublic })}
      />
      {candidates.length > 1 && (
        <Checkbox
          label={i18n.t('web_console.all_hosts')}
          checked={form.hosts.length === 0}
          onCheck={(all) => change({ hosts: all ? [] : candidates.map(({ id }) => id) })}
        />
      )}
      {form.hosts.length > 0 &&
        candidates.map(({ id, name }) => (
          <Checkbox
            key={id}
            label={name}
            checked={form.hosts.includes(id)}
            onCheck={(serves) => change({ hosts: serves ? [...form.hosts, id] : form.hosts.filter((other) => other !== id) })}
          />
        ))}
      <Field
        required
        type="number"
        min={1}
        max={720}
        label={i18n.t('web_console.session_hours')}
        value={String(form.session_hours || '')}
        onValue={(text) => change({ session_hours: Number(text) })}
      />
      <TextArea
        isCode
        rows={3}
        label={i18n.t('web_console.ssh_keys')}
        hint={i18n.t('web_console.ssh_keys.hint')}
        value={form.ssh_keys.join('\n')}
        onValue={(text) => change({ ssh_keys: text.split('\n') })}
      />
      <Checkbox
        label={i18n.t('web_console.oidc')}
        hint={form.oidc ? i18n.t('web_console.oidc.redirect', { uri: `${origin}/` }) : undefined}
        checked={form.oidc !== null}
        onCheck={(isUsed) => change({ oidc: isUsed ? (current?.oidc ?? NEW_PROVIDER) : null })}
      />
      {form.oidc && <ProviderFields provider={form.oidc} hasSecret={form.oidc.issuer === current?.oidc?.issuer} onChange={(oidc) => change({ oidc })} />}
    </EditDialog>
  );
}

function ProviderFields({ provider, hasSecret, onChange }: { provider: OidcSettings; hasSecret: boolean; onChange: (provider: OidcSettings) => void }) {
  const i18n = useI18n();
  const bind = (key: 'issuer' | 'client_id' | 'client_secret') => ({
    label: i18n.t(`web_console.oidc.${key}`),
    value: provider[key],
    onValue: (text: string) => onChange({ ...provider, [key]: text.trim() }),
  });
  return (
    <>
      <Field required type="url" {...bind('issuer')} />
      <Field required {...bind('client_id')} />
      <Field type="password" autoComplete="new-password" hint={hasSecret ? i18n.t('web_console.oidc.secret_kept') : undefined} {...bind('client_secret')} />
      <Field
        label={i18n.t('web_console.oidc.claim')}
        placeholder="groups"
        value={provider.groups_claim ?? ''}
        onValue={(text) => onChange({ ...provider, groups_claim: text.trim() || null })}
      />
      <p>{i18n.t('web_console.oidc.roles')}</p>
      <RoleGroupFields roles={provider.roles} onChange={(roles) => onChange({ ...provider, roles })} />
    </>
  );
}
