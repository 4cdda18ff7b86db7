// Keeps the settings in the browser. Storage may be unavailable, for example on `file://` or in a private window.

import type { Settings } from '../../api/generated/contract';
import { DEFAULT_SETTINGS } from '../../session/settings';

const STORAGE_KEY = 'millpond.practice.settings';

const CHOICES: Readonly<Partial<Record<string, readonly unknown[]>>> = {
  theme: ['system', 'light', 'dark'],
  language: ['en', 'zh-CN'],
  placement: ['spread', 'pack', 'save_power'],
  screen_reader: [true, false],
  shelf_folded: [true, false],
  panel_folded: [true, false],
};

/** Returns the stored settings. Missing or invalid ones have their defaults. */
export function loadSettings(): Settings {
  try {
    const stored = Object.entries(JSON.parse(localStorage.getItem(STORAGE_KEY) ?? '{}') as object);
    return { ...DEFAULT_SETTINGS, ...Object.fromEntries(stored.filter(([name, value]) => CHOICES[name]?.includes(value))) };
  } catch {
    return DEFAULT_SETTINGS;
  }
}

export function storeSettings(settings: Settings): void {
  try {
    localStorage.setItem(STORAGE_KEY, JSON.stringify(settings));
  } catch {
    // The settings still apply until the page closes.
  }
}
