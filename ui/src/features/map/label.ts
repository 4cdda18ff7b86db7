import type { Instance } from '../../api/generated/contract';
import { instanceLabel } from '../../domain/displayNames';
import { splitBlockLabel } from '../../domain/stacks';
import type { I18n } from '../../i18n/useI18n';

/** Text of an instance block or ghost. */
export interface BlockLabel {
  readonly beginning: string;
  /** Suffix that is never truncated. */
  readonly ending: string;
  /** Whether the label is a note shared with other instances, so that only `ending` identifies this one. */
  readonly isNamesake: boolean;
}

/**
 * Builds an instance's label for the map. An orphaned instance or a copy in a rehearsal gets the label of the original
 * instance, marked as what it is.
 */
export function buildBlockLabel({ spec: ownSpec, left_of: leftOf, rehearsal }: Instance, duplicateNotes: readonly string[], i18n: Pick<I18n, 't'>): BlockLabel {
  const originalName = rehearsal?.original_name ?? leftOf;
  const spec = originalName === undefined ? ownSpec : { ...ownSpec, name: originalName };
  const [name, ending] = splitBlockLabel(spec, instanceLabel({ spec }, duplicateNotes));
  return {
    beginning: originalName === undefined ? name : i18n.t(rehearsal ? 'rehearsal.block' : 'map.orphan', { name }),
    ending,
    isNamesake: spec.note !== undefined && duplicateNotes.includes(spec.note),
  };
}

const COLLATORS_BY_LOCALE = new Map<string, Intl.Collator>();

/** Sorts by label in the locale's collation order, comparing numbers by value. */
export function sortByLabel<One extends { readonly label: BlockLabel }>(items: readonly One[], locale: string): readonly One[] {
  const collator = COLLATORS_BY_LOCALE.get(locale) ?? new Intl.Collator(locale, { numeric: true });
  COLLATORS_BY_LOCALE.set(locale, collator);
  const labelText = ({ label }: One) => label.beginning + label.ending;
  return [...items].sort((a, b) => collator.compare(labelText(a), labelText(b)));
}
