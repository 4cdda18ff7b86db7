/** The public keys in what somebody has pasted, one to a line. */
export function keysIn(text: string): readonly string[] {
  return text
    .split('\n')
    .map((line) => line.trim())
    .filter((line) => line !== '' && !line.startsWith('#'));
}

/** Whether each line looks like a public key, with or without options before it. The host checks the key itself. */
export function holdsKeysAlone(text: string): boolean {
  return keysIn(text).every((key) => /(^|\s)(ssh|ecdsa|sk)-\S+\s+AAAA\S/.test(key));
}
