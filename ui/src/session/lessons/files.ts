// Reads the files that the user drops or picks.

import type { Message } from '../../domain/message';
import { parseProgressFile, PROGRESS_FILE_MAX_MIB, type ParsedProgress } from '../../domain/lessonProgress';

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
