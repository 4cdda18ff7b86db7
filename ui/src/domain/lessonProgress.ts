// A student's progress, and its file format. The browser's storage holds the same document.

import type { Recording } from '../api/generated/practice';
import type { Message } from './message';
import { decodeText } from './textFile';

const FORMAT_NAME = 'millpond-progress';
const FORMAT_VERSION = 1;
export const PROGRESS_FORMAT = `${FORMAT_NAME}/${FORMAT_VERSION}`;

/** A course in which every recording has the maximum number of actions needs about half of this. */
export const PROGRESS_FILE_MAX_MIB = 16;
export const STUDENT_FIELD_MAX_LENGTH = 100;

/** What a student has done in one lesson. It holds no grade: that is computed by replaying `solution`. */
export interface LessonRecord {
  readonly id: string;
  /** The index of the chosen answer to each prediction so far. */
  readonly predictions: readonly number[];
  /** Failed tries before the goals were first met. */
  readonly failed_tries: number;
  /** The unfinished try. */
  readonly attempt: Recording | null;
  /** The latest try that met the goals. */
  readonly solution: Recording | null;
}

export interface Progress {
  readonly format: typeof PROGRESS_FORMAT;
  /** Random, and the same in every file that descends from one start. Tells a second save from a namesake. */
  readonly origin: string;
  readonly name: string;
  /** The student number, user name or email address by which a gradebook knows the student. May be empty. */
  readonly student_id: string;
  /** When it last changed, in RFC 3339. */
  readonly saved_at: string;
  readonly lessons: readonly LessonRecord[];
}

export type ParsedProgress = { readonly progress: Progress; readonly problem?: undefined } | { readonly progress?: undefined; readonly problem: Message };

export function emptyProgress(origin: string, now: Date): Progress {
  return { format: PROGRESS_FORMAT, origin, name: '', student_id: '', saved_at: now.toISOString(), lessons: [] };
}

/** Returns a lesson's record, which is empty if the lesson has not been started. */
export function recordOf({ lessons }: Progress, id: string): LessonRecord {
  return lessons.find((record) => record.id === id) ?? { id, predictions: [], failed_tries: 0, attempt: null, solution: null };
}

/** Returns the progress with a change to one lesson's record. */
export function withRecord(progress: Progress, id: string, change: Partial<LessonRecord>): Progress {
  const record = { ...recordOf(progress, id), ...change };
  const isNew = !progress.lessons.some((other) => other.id === id);
  return { ...progress, lessons: isNew ? [...progress.lessons, record] : progress.lessons.map((other) => (other.id === id ? record : other)) };
}

/** A file name that contains the student's name and is valid on Windows. */
export function progressFileName({ name }: Progress): string {
  return `${FORMAT_NAME}-${name.trim().replace(/[^\p{Letter}\p{Mark}\p{Number}]+/gu, '-')}.json`;
}

export function parseProgressFile(bytes: Uint8Array): ParsedProgress {
  const text = decodeText(bytes);
  if (text !== undefined) return parseProgress(text);
  const isProgress = new TextDecoder().decode(bytes).includes(`"${FORMAT_NAME}/`);
  return { problem: { key: isProgress ? 'lessons.file.encoding' : 'lessons.file.foreign' } };
}

/** Checks the document's shape. Recordings are checked by the simulator when they are replayed. */
export function parseProgress(text: string): ParsedProgress {
  if (text.trim() === '') return { problem: { key: 'lessons.file.empty' } };
  let document: unknown;
  try {
    document = JSON.parse(text);
  } catch {
    return { problem: { key: text.includes(`"${FORMAT_NAME}/`) ? 'lessons.file.damaged' : 'lessons.file.foreign' } };
  }
  if (!isObject(document) || typeof document['format'] !== 'string') return { problem: { key: 'lessons.file.foreign' } };
  const [formatName, version] = document['format'].split('/');
  if (formatName !== FORMAT_NAME) return { problem: { key: 'lessons.file.foreign' } };
  if (Number(version) > FORMAT_VERSION) return { problem: { key: 'lessons.file.newer' } };
  try {
    return { progress: readProgress(document) };
  } catch (thrown) {
    if (thrown instanceof InvalidMember) return { problem: { key: 'lessons.file.invalid', values: { member: thrown.message } } };
    throw thrown;
  }
}

type JsonObject = Readonly<Record<string, unknown>>;

/** Its message is the name of the member. */
class InvalidMember extends Error {}

function readProgress(document: JsonObject): Progress {
  const lessons = member(document, 'lessons', isListOf(isObject)).map(readRecord);
  if (new Set(lessons.map(({ id }) => id)).size < lessons.length) throw new InvalidMember('lessons');
  return {
    format: member(document, 'format', (value) => value === PROGRESS_FORMAT),
    origin: member(document, 'origin', isShortText),
    name: member(document, 'name', isShortText),
    student_id: member(document, 'student_id', isShortText),
    saved_at: member(document, 'saved_at', isTimestamp),
    lessons,
  };
}

function readRecord(record: JsonObject): LessonRecord {
  return {
    id: member(record, 'id', isShortText),
    predictions: member(record, 'predictions', isListOf(isCount)),
    failed_tries: member(record, 'failed_tries', isCount),
    attempt: member(record, 'attempt', isRecordingOrNull),
    solution: member(record, 'solution', isRecordingOrNull),
  };
}

function member<Value>(object: JsonObject, name: string, isValid: (value: unknown) => value is Value): Value {
  const value = object[name];
  if (!isValid(value)) throw new InvalidMember(name);
  return value;
}

function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function isListOf<Item>(isItem: (value: unknown) => value is Item) {
  return (value: unknown): value is Item[] => Array.isArray(value) && value.every(isItem);
}

function isShortText(value: unknown): value is string {
  return typeof value === 'string' && value.length <= STUDENT_FIELD_MAX_LENGTH;
}

function isCount(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

/** `Date.parse` alone would guess at other notations, such as 01/02/2026. */
function isTimestamp(value: unknown): value is string {
  return typeof value === 'string' && /^\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-]\d\d:\d\d)$/.test(value) && !Number.isNaN(Date.parse(value));
}

function isRecordingOrNull(value: unknown): value is Recording | null {
  return value === null || isObject(value);
}
