// The settings that a browser keeps for itself: on the sign-in page, in the portal and in the web console.

import type { Settings } from '../api/generated/contract';
import { initI18n, resolveLanguage } from '../i18n';
import { createSettingsController, DEFAULT_SETTINGS, poolSettingsOf, type SettingsController } from './settings';

const STORAGE_KEY = 'millpond.settings';

/** Applies the settings that this browser has stored, including the language. */
export async function loadBrowserSettings(): Promise<SettingsController> {
  const initial = readBrowserSettings();
  await initI18n(resolveLanguage(initial.language, navigator.languages));
  return createSettingsController(saveBrowserSettings, initial);
}

export function readBrowserSettings(): Settings {
  return { ...DEFAULT_SETTINGS, ...(JSON.parse(localStorage.getItem(STORAGE_KEY) ?? '{}') as Partial<Settings>) };
}

export function saveBrowserSettings(settings: Settings): Promise<void> {
  localStorage.setItem(STORAGE_KEY, JSON.stringify({ ...settings, ...poolSettingsOf(DEFAULT_SETTINGS) }));
  return Promise.resolve();
}
