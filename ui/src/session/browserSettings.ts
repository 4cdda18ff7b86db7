// The settings of the pages that have no access to the server's: the sign-in page and the portal.

import type { Settings } from '../api/generated/contract';
import { initI18n, resolveLanguage } from '../i18n';
import { createSettingsController, DEFAULT_SETTINGS, type SettingsController } from './settings';

const STORAGE_KEY = 'millpond.settings';

/** Applies the settings that this browser has stored, including the language. */
export async function loadBrowserSettings(): Promise<SettingsController> {
  const initial = { ...DEFAULT_SETTINGS, ...(JSON.parse(localStorage.getItem(STORAGE_KEY) ?? '{}') as Partial<Settings>) };
  await initI18n(resolveLanguage(initial.language, navigator.languages));
  return createSettingsController(save, initial);
}

function save(settings: Settings): Promise<void> {
  localStorage.setItem(STORAGE_KEY, JSON.stringify(settings));
  return Promise.resolve();
}
