import type { LessonSource } from '../../api/generated/practice';

const TRANSLATION_SUFFIX = '.zh-CN.md';

const FILES = import.meta.glob<string>('../../../../host-runner/crates/clients/practice/lessons/[0-9]*.md', { query: '?raw', import: 'default', eager: true });

/** The lessons that ship with Millpond, in the order of their file names. */
export const BUILT_IN_LESSONS: readonly LessonSource[] = Object.entries(FILES)
  .filter(([path]) => !path.endsWith(TRANSLATION_SUFFIX))
  .sort(([a], [b]) => a.localeCompare(b))
  .map(([path, lesson]) => ({ lesson, translation: FILES[path.replace(/\.md$/, TRANSLATION_SUFFIX)] ?? null }));
