/** The browser reads the file after the click has returned, and does not report when it is done. */
const URL_LIFETIME_MS = 60_000;

/** Offers text as a download. */
export function saveTextFile(name: string, text: string, type = 'application/json'): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([text], { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), URL_LIFETIME_MS);
}
