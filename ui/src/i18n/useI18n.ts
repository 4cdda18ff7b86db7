import i18next from 'i18next';
import { useSyncExternalStore } from 'react';

import type { Message, MessageValues } from '../domain/message';
import type { MessageKey } from './en';

/** Typed access to the message catalogue: an unknown key is a compile error. */
export interface I18n {
  /** Translates a key. A `count` value selects the plural form. */
  readonly t: (key: MessageKey, values?: MessageValues) => string;
  /** Translates a `Message` returned by the domain logic. */
  readonly format: (message: Message) => string;
  /** Translates a key built at run time. Returns undefined if the catalogue has no such key. */
  readonly find: (key: string, values?: MessageValues) => string | undefined;
  /** Joins sentences, skipping absent ones. Chinese sentences are joined without a space. */
  readonly join: (...sentences: readonly (string | undefined)[]) => string;
  /** Locale for formatting numbers and times. */
  readonly locale: string;
}

/** Enough for a map of several thousand instances. */
const CACHED_TEXTS_MAX = 20_000;

/** Creates the translation functions of one language. They cache their results, because a map of 1,000 instances needs 4,000 texts per render. */
function createI18n(locale: string): I18n {
  const translate = i18next.getFixedT(locale);
  const cache = new Map<string, string>();
  const t = (key: string, values?: MessageValues) => {
    const cacheKey = values ? key + JSON.stringify(values) : key;
    let text = cache.get(cacheKey);
    if (text === undefined) {
      if (cache.size >= CACHED_TEXTS_MAX) cache.clear();
      text = translate(key, { ...values });
      cache.set(cacheKey, text);
    }
    return text;
  };
  return {
    t,
    format: (message) => t(message.key, message.values),
    find: (key, values) => (i18next.exists(key) ? t(key, values) : undefined),
    join: (...sentences) => sentences.filter(Boolean).join(locale.startsWith('zh') ? '' : ' '),
    locale,
  };
}

let current: I18n | undefined;

/** Returns the translation functions for the current language, outside components. */
export function currentI18n(): I18n {
  if (current?.locale !== i18next.language) current = createI18n(i18next.language);
  return current;
}

function subscribeToLanguage(onChange: () => void): () => void {
  i18next.on('languageChanged', onChange);
  return () => i18next.off('languageChanged', onChange);
}

/** Returns the translation functions for the current language. */
export function useI18n(): I18n {
  return useSyncExternalStore(subscribeToLanguage, currentI18n);
}
