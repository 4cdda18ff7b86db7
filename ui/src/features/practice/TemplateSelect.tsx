import { useI18n } from '../../i18n/useI18n';
import { Select } from '../../primitives/Field';
import { usePractice } from '../../session/usePractice';

/** Chooses one of the pool's templates by name. */
export function TemplateSelect({ value, onValue }: { value: string; onValue: (name: string) => void }) {
  const i18n = useI18n();
  const templates = usePractice().store(({ setup }) => setup.templates);
  const options = templates.map(({ name, vcpus, memory_mib: memory }) => ({ value: name, label: `${name} · ${i18n.t('templates.spec', { vcpus, memory })}` }));
  return (
    <Select
      label={i18n.t('practice.form.template')}
      value={value}
      onValue={onValue}
      options={options}
      problem={templates.length === 0 ? i18n.t('practice.form.no_templates') : undefined}
    />
  );
}
