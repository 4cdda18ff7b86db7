// Reads the files that the user drops or picks, and saves files as downloads.

import type { Message } from '../../domain/message';
import { parseProgressFile, PROGRESS_FILE_MAX_MIB, type ParsedProgress } from '../../domain/lessonProgress';

/** The browser reads a download's URL after the click has returned. */
const DOWNLOAD_URL_LIFETIME_MS = 60_000;

type FileBytes = { readonly bytes: Uint8Array; readonly problem?: undefined } | { readonly bytes?: undefined; readonly problem: Message };

/** Reads a file, unless it is larger than `maxMib`. A folder, or a file on a removed USB drive, is unreadable. */
export async function readFile(file: File, maxMib: number): Promise<FileBytes> {
  if (file.size > maxMib * 2 ** 20) return { problem: { key: 'lessons.file.too_large', values: { max: maxMib } } };
  try {
    return { bytes: new Uint8Array(await file.arrayBuffer()) };
  } catch {
    return { problem: { key: 'lessons.file.unreadable' } };
  }
}

export async function readProgressFile(file: File): Promise<ParsedProgress> {
  const { bytes, problem } = await readFile(file, PROGRESS_FILE_MAX_MIB);
  return bytes ? parseProgressFile(bytes) : { problem };
}

export function downloadFile(name: string, type: string, text: string): void {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob([text], { type }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_URL_LIFETIME_MS);
}
