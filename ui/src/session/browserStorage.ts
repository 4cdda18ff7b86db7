// The browser's storage, which a school's policy or a private window may deny, and which may be full.

/** `sessionStorage` belongs to one tab, and lasts until that is closed. */
type StorageArea = 'localStorage' | 'sessionStorage';

/** Returns null if nothing is stored or the storage is unavailable. */
export function readStored(key: string, area: StorageArea = 'localStorage'): string | null {
  try {
    return window[area].getItem(key);
  } catch {
    return null;
  }
}

/** Returns whether the value was stored. */
export function writeStored(key: string, value: string, area: StorageArea = 'localStorage'): boolean {
  try {
    window[area].setItem(key, value);
    return true;
  } catch {
    return false;
  }
}
