// Language selection and i18next setup.

import i18next, { type i18n, type PostProcessorModule } from 'i18next';

import { formatMib } from '../domain/format';
import { en, type Catalogue, type MessageKey } from './en';
import { zhCN } from './zh-CN';

/** Supported languages, each with its native name. */
export const LANGUAGES = [
  { tag: 'en', name: 'English' },
  { tag: 'zh-CN', name: '简体中文' },
] as const;

export type LanguageTag = (typeof LANGUAGES)[number]['tag'];

/** Resolves the user's choice, or the system's preferences if there is no choice, to a supported language. */
export function resolveLanguage(chosen: string | null, preferred: readonly string[]): LanguageTag {
  for (const tag of chosen === null ? preferred : [chosen]) {
    if (tag.toLowerCase().startsWith('zh')) return 'zh-CN';
    if (tag.toLowerCase().startsWith('en')) return 'en';
  }
  return 'en';
}

/** All catalogues are bundled. Loading one on demand would leave the first frame blank. */
const CATALOGUES: Readonly<Record<LanguageTag, Catalogue>> = { en, 'zh-CN': zhCN };

const searchTextByKey = new Map<string, string>();

/** A message's text in all languages, without its placeholders, so that a search finds it whatever the UI's language. */
export function inEveryLanguage(key: MessageKey): string {
  const catalogues: readonly Readonly<Record<string, string | undefined>>[] = Object.values(CATALOGUES);
  const text =
    searchTextByKey.get(key) ??
    catalogues
      .map((catalogue) => catalogue[key])
      .join(' ')
      .replace(/\{\{.*?\}\}/g, '');
  searchTextByKey.set(key, text);
  return text;
}

const SPACE_BEFORE_HAN = /(?<=[\p{Script=Han}”]) +(?=\p{Script=Han})/gu;

/**
 * Chinese messages put spaces around interpolated names, as is customary around Latin text. This removes the spaces
 * around a Chinese name. If an interpolated value itself contains such a space, the text is left unchanged to
 * preserve the name.
 */
const removeHanSpacing: PostProcessorModule = {
  type: 'postProcessor',
  name: 'close-gaps',
  process: (text: string, _key, values: Readonly<Record<string, unknown>>) => {
    const valueHasSpace = Object.values(values).some((value) => typeof value === 'string' && value.search(SPACE_BEFORE_HAN) >= 0);
    return valueHasSpace ? text : text.replace(SPACE_BEFORE_HAN, '');
  },
};

/** Initializes i18next with the given language. */
export async function initI18n(language: LanguageTag): Promise<i18n> {
  await i18next.use(removeHanSpacing).init({
    lng: language,
    fallbackLng: 'en',
    resources: { en: { translation: en }, [language]: { translation: CATALOGUES[language] } },
    keySeparator: false,
    nsSeparator: false,
    // React already escapes its output; escaping twice would display HTML entities.
    interpolation: { escapeValue: false },
    returnNull: false,
    postProcess: removeHanSpacing.name,
    showSupportNotice: false,
  });
  i18next.services.formatter?.add('mib', (value: unknown, tag) => formatMib(Number(value), tag));
  document.documentElement.lang = language;
  return i18next;
}

/** Switches the UI language at run time. */
export async function changeLanguage(language: LanguageTag): Promise<void> {
  i18next.addResourceBundle(language, 'translation', CATALOGUES[language]);
  await i18next.changeLanguage(language);
  document.documentElement.lang = language;
}
