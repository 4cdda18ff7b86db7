import type { ToastStore } from './toasts';

/** The browser reads the file after the click has returned, and does not report when it is done. */
const URL_LIFETIME_MS = 60_000;

/** Saves text as a download. */
export function saveText(name: string, type: string, text: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([text], { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), URL_LIFETIME_MS);
}

/** Saves text as a download, and says so, because the desktop window has no download indicator. */
export function downloadFile(toasts: ToastStore, name: string, type: string, text: string): void {
  saveText(name, type, text);
  toasts.getState().show({ kind: 'said', message: { key: 'practice.downloading', values: { file: name } } });
}
