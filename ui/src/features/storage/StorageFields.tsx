// The fields of the Add storage form that depend on the type of storage.

import { useI18n } from '../../i18n/useI18n';
import { Field, Select, TextArea } from '../../primitives/Field';
import { SegmentedControl } from '../../primitives/Filters';
import { SHARE_VERSIONS, type StorageDraft } from './storageDraft';

interface FieldsProps {
  draft: StorageDraft;
  onChange: (change: Partial<StorageDraft>) => void;
}

export function FolderFields({ draft, onChange, suggestions }: FieldsProps & { suggestions: readonly string[] }) {
  const i18n = useI18n();
  return (
    <Field
      label={i18n.t('storages.add.path')}
      value={draft.path}
      suggestions={suggestions}
      placeholder="/mnt/disk"
      onValue={(path) => onChange({ path })}
      hint={i18n.t('storages.add.path.hint')}
    />
  );
}

export function ShareFields({ draft, onChange, protocol }: FieldsProps & { protocol: 'nfs' | 'smb' }) {
  const i18n = useI18n();
  const versions = [{ value: '', label: i18n.t('storage.form.version.automatic') }, ...SHARE_VERSIONS[protocol].map((value) => ({ value, label: value }))];
  return (
    <>
      <Field label={i18n.t('storage.form.server')} value={draft.server} placeholder="nas.example.org" onValue={(server) => onChange({ server })} />
      <Field
        label={i18n.t(`storage.form.${protocol}.share`)}
        value={draft.share}
        placeholder={protocol === 'nfs' ? '/srv/vms' : 'vms'}
        onValue={(share) => onChange({ share })}
        hint={i18n.t(`storage.form.${protocol}.share.hint`)}
      />
      {protocol === 'smb' && (
        <>
          <Field
            label={i18n.t('storage.form.user')}
            value={draft.smbUser}
            onValue={(smbUser) => onChange({ smbUser })}
            hint={i18n.t('storage.form.smb.user.hint')}
          />
          <Field label={i18n.t('storage.form.password')} type="password" value={draft.password} onValue={(password) => onChange({ password })} />
        </>
      )}
      <Select
        label={i18n.t('storage.form.version')}
        value={draft[`${protocol}Version`]}
        options={versions}
        onValue={(version) => onChange({ [`${protocol}Version`]: version })}
      />
    </>
  );
}

export function CephFields({ draft, onChange }: FieldsProps) {
  const i18n = useI18n();
  const inputs = (['paste', 'manual'] as const).map((id) => ({ id, label: i18n.t(`storage.form.${id}`) }));
  const isPasted = draft.cephInput === 'paste';
  return (
    <>
      <Field
        label={i18n.t('storage.ceph.pool')}
        value={draft.pool}
        placeholder="vms"
        onValue={(pool) => onChange({ pool })}
        hint={i18n.t('storage.form.pool.hint')}
      />
      <div>
        <SegmentedControl
          label={i18n.t('storage.form.connection')}
          options={inputs}
          selected={draft.cephInput}
          onSelect={(cephInput) => onChange({ cephInput })}
        />
      </div>
      {isPasted ? (
        <TextArea
          isCode
          label={i18n.t('storage.form.pasted')}
          value={draft.pasted}
          onValue={(pasted) => onChange({ pasted })}
          hint={i18n.t('storage.form.pasted.hint')}
        />
      ) : (
        <Field
          label={i18n.t('storage.ceph.monitors')}
          value={draft.monitors}
          placeholder="10.0.0.1, 10.0.0.2, 10.0.0.3"
          onValue={(monitors) => onChange({ monitors })}
          hint={i18n.t('storage.form.monitors.hint')}
        />
      )}
      <Field
        label={i18n.t('storage.form.user')}
        value={draft.cephUser}
        placeholder="client.millpond"
        onValue={(cephUser) => onChange({ cephUser })}
        hint={i18n.t(`storage.form.${draft.cephInput}.user.hint`)}
      />
      {!isPasted && (
        <Field
          label={i18n.t('storage.form.key')}
          type="password"
          value={draft.key}
          onValue={(key) => onChange({ key })}
          hint={i18n.t('storage.form.key.hint')}
        />
      )}
    </>
  );
}
