import type { MistakeKind } from '../api/generated/practice';
import type { I18n } from '../i18n/useI18n';
import { describeActionError } from './practiceText';

/** Describes a mistake in a lesson file, and how to correct it. */
export function describeMistake(kind: MistakeKind, i18n: I18n): string {
  switch (kind.code) {
    case 'unknown': {
      const { what, name, nearest, known } = kind;
      const alternatives = known.length === 0 ? undefined : i18n.t('lessons.mistake.unknown.known', { known: known.join(', ') });
      return i18n.join(
        i18n.t('lessons.mistake.unknown', { what: i18n.t(`lessons.mistake.name.${what}`), name }),
        nearest === null ? alternatives : i18n.t('lessons.mistake.unknown.nearest', { nearest }),
      );
    }
    case 'translation_differs':
      return i18n.t('lessons.mistake.translation_differs', { line: kind.lesson_line, part: i18n.t(`lessons.mistake.part.${kind.part}`) });
    case 'refused':
      return i18n.join(i18n.t('lessons.mistake.refused'), describeActionError(kind.error, i18n));
    default:
      return i18n.t(`lessons.mistake.${kind.code}`, kind);
  }
}
