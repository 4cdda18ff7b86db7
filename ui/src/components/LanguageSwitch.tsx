import { LANGUAGES, resolveLanguage } from '../i18n';
import { useI18n } from '../i18n/useI18n';
import { SegmentedControl } from '../primitives/Filters';
import type { SettingsController } from '../session/settings';

/** Chooses the language on a page that has no access to the Settings page. */
export function LanguageSwitch({ settings }: { settings: SettingsController }) {
  const i18n = useI18n();
  return (
    <SegmentedControl
      label={i18n.t('sign_in.language')}
      options={LANGUAGES.map(({ tag, name }) => ({ id: tag, label: name }))}
      selected={resolveLanguage(i18n.locale, [])}
      onSelect={(language) => void settings.update({ language })}
    />
  );
}
