import type { InstanceSpec, PoolHost } from '../../api/generated/contract';
import { hardwareDisabledReason, hasStandardNics, listMissingSupport } from '../../domain/hardware';
import { useI18n } from '../../i18n/useI18n';
import { Checkbox, Field, Select } from '../../primitives/Field';
import { Notice } from '../../primitives/Panel';
import { withOs, type InstanceForm } from './form';
import { OS_OPTIONS, validateWindowsField } from './guestOs';
import styles from './NewInstanceDialog.module.css';

const COMMON_LOCALES = ['en-US', 'en-GB', 'zh-CN', 'zh-TW', 'de-DE', 'fr-FR', 'es-ES', 'ja-JP'];
const COMMON_EDITIONS = ['Windows 11 Pro', 'Windows 11 Enterprise', 'Windows 11 Education'];

/** The fields for an installer CD: the OS type and, for the Windows preset, its drivers and unattended setup. */
export function GuestOsSection({ form, onChange }: { form: InstanceForm; onChange: (form: InstanceForm) => void }) {
  const i18n = useI18n();
  const bind = (field: 'windowsUser' | 'windowsLocale') => {
    const problem = validateWindowsField(field, form);
    return { value: form[field], problem: problem && i18n.format(problem), onValue: (value: string) => onChange({ ...form, [field]: value }) };
  };
  const isPreset = form.os === 'windows_11';
  return (
    <>
      <Select
        label={i18n.t('hardware.part.os')}
        value={form.os}
        onValue={(value) => onChange(withOs(form, OS_OPTIONS.find((os) => os === value) ?? 'auto'))}
        options={OS_OPTIONS.map((os) => ({ value: os, label: i18n.t(os === 'linux' || os === 'other' ? `hardware.os.${os}` : `windows.os.${os}`) }))}
        hint={i18n.t(isPreset ? 'windows.preset.hint' : 'hardware.hint.os')}
      />
      {isPreset && (
        <>
          <Checkbox
            label={i18n.t('windows.drivers')}
            hint={i18n.t('windows.drivers.hint')}
            checked={form.hasDriverCd}
            onCheck={(hasDriverCd) => onChange({ ...form, hasDriverCd })}
          />
          <Checkbox
            label={i18n.t('windows.unattended')}
            hint={i18n.t('windows.unattended.hint')}
            checked={form.isUnattended}
            onCheck={(isUnattended) => onChange({ ...form, isUnattended })}
          />
        </>
      )}
      {isPreset && form.isUnattended && (
        <>
          <div className={styles.numbers}>
            <Field label={i18n.t('windows.user')} {...bind('windowsUser')} />
            <Field label={i18n.t('windows.locale')} {...bind('windowsLocale')} suggestions={COMMON_LOCALES} />
          </div>
          <Field
            label={i18n.t('windows.edition')}
            value={form.windowsEdition}
            onValue={(windowsEdition) => onChange({ ...form, windowsEdition })}
            hint={i18n.t('windows.edition.hint')}
            suggestions={COMMON_EDITIONS}
          />
        </>
      )}
    </>
  );
}

/** More hosts than this would push the form out of view. The host list below it names the rest. */
const LISTED_HOSTS_MAX = 2;

/**
 * Says what the instance gets of its host, since a template may come from a stranger, and what `hosts` lack if none of
 * them can provide the hardware.
 */
export function HardwareRequirements({ spec, hosts }: { spec: InstanceSpec; hosts: readonly PoolHost[] }) {
  const i18n = useI18n();
  const { hardware = {} } = spec;
  const grants = [
    ...(hardware.devices ?? []).map(({ bus, model, address }) => [i18n.t(`devices.bus.${bus}`), model, address].filter(Boolean).join(' ')),
    ...(hardware.shared_folders ?? []).map(({ name }) => i18n.t('start.hardware.folder', { name })),
    ...(hasStandardNics(spec) && !hardware.nics?.some(({ trunk }) => trunk) ? [] : [i18n.t('start.hardware.nics', { count: spec.networks.length })]),
  ];
  const lacking = hosts.filter((host) => !hardwareDisabledReason(host)).map((host) => listMissingSupport(hardware, host));
  const missing = lacking.every((messages) => messages.length > 0) ? lacking.slice(0, LISTED_HOSTS_MAX).flat().map(i18n.format) : [];
  return (
    <>
      {grants.length > 0 && <Notice tone="warn">{i18n.t('start.hardware', { list: grants.join(' · ') })}</Notice>}
      {missing.length > 0 && (
        <Notice tone="no">
          {missing.map((text) => (
            <p key={text}>{text}</p>
          ))}
        </Notice>
      )}
    </>
  );
}
