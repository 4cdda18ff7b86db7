import type { PlatformFeature } from '../../domain/platformFeatures';
import type { SearchText } from '../../domain/search';
import { inEveryLanguage } from '../../i18n';
import type { MessageKey } from '../../i18n/en';
import type { I18n } from '../../i18n/useI18n';
import type { IconName } from '../../primitives/Icon';

/** An entry of the command palette. */
export interface Command extends SearchText {
  readonly icon: IconName;
  /** Tells entries with the same title apart, such as an instance's host. */
  readonly detail?: string | undefined;
  /** The entry exists only on a platform with this feature. */
  readonly needs?: PlatformFeature | undefined;
  readonly run: () => void;
}

/** The keys of the synonym lists, which are searched but never displayed. */
export type SynonymsKey = Extract<MessageKey, `palette.also.${string}`>;

/** A command's title in the current language. Its title and synonyms in every language find it. */
export function titled(i18n: I18n, key: MessageKey, synonyms?: SynonymsKey, values?: Readonly<Record<string, string>>): SearchText {
  return { title: i18n.t(key, values), keywords: synonyms ? `${inEveryLanguage(key)} ${inEveryLanguage(synonyms)}` : inEveryLanguage(key) };
}
