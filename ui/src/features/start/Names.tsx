import { useEffect, useRef } from 'react';

import { BATCH_MAX } from '../../domain/batch';
import type { Listed } from '../../domain/called';
import { namesText } from '../../domain/naming';
import { useWords, type Words } from '../../i18n/useWords';
import { Lines } from '../../primitives/Field';
import { Disclosure, Notice } from '../../primitives/Panel';
import { nameOf, type StartForm } from './form';
import styles from './NewInstance.module.css';

/** How many changed names are shown unasked: those of a whole class would push the rest of the form out of sight. */
const IN_SIGHT_MAX = 4;

/** What it will be called, or they, as soon as that is not what was typed. */
export function nameHint(form: StartForm, prefix: string, names: readonly string[], words: Words): string {
  const [first, last] = [names[0], names.at(-1)];
  if (first !== undefined && last !== undefined) return words.t('start.names.range', { first, last });
  const name = nameOf(form);
  if (form.name === '') return words.t('start.name.hint', { prefix });
  if (name === '') return words.t('start.name.numbered', { prefix });
  return words.t('start.name.will_be', { name });
}

/** A pasted list, and what of it will be called otherwise. */
export function NameList({ text, listed, onText }: { text: string; listed: readonly Listed[]; onText: (text: string) => void }) {
  const words = useWords();
  const box = useRef<HTMLDivElement>(null);
  // Who has asked for it is about to paste.
  useEffect(() => box.current?.querySelector('textarea')?.focus(), []);
  // A clash may be a mistake in the list, and comes first.
  const changed = listed.filter(({ why }) => why !== undefined).sort((a, b) => Number(a.why === 'letters') - Number(b.why === 'letters'));
  const folded = changed.slice(IN_SIGHT_MAX);
  const problem = listed.length > BATCH_MAX ? words.t('start.names.too_many', { count: listed.length, max: BATCH_MAX }) : undefined;
  return (
    <div ref={box}>
      <Lines label={words.t('start.names')} hint={words.t('start.names.hint')} value={text} onValue={onText} problem={problem} />
      {changed.length > 0 && <p className={styles.kept}>{words.t('start.names.kept')}</p>}
      <div aria-live="polite">
        <Changed names={changed.slice(0, IN_SIGHT_MAX)} />
      </div>
      {folded.length > 0 && (
        <Disclosure title={words.t('start.names.more', { number: folded.length })}>
          <Changed names={folded} />
        </Disclosure>
      )}
    </div>
  );
}

/** The names of a list that clash. Each may be a mistake, and the list is often out of sight when the button is pressed. */
export function Clashes({ listed }: { listed: readonly Listed[] }) {
  const words = useWords();
  const [twice, taken] = (['twice', 'taken'] as const).map((clash) => {
    const names = [...new Set(listed.filter(({ why }) => why === clash).map(({ typed }) => typed))];
    return names.length === 0 ? undefined : words.t(`start.names.${clash}.note`, { names: namesText(names, words) });
  });
  return twice === undefined && taken === undefined ? null : <Notice tone="warn">{words.row(twice, taken)}</Notice>;
}

function Changed({ names }: { names: readonly Listed[] }) {
  const words = useWords();
  const key = { letters: 'start.names.as', twice: 'start.names.twice', taken: 'start.names.taken' } as const;
  return (
    <ul className={styles.changed}>
      {names.map(({ typed, name, why = 'letters' }) => (
        <li key={name}>{words.t(key[why], { typed, name })}</li>
      ))}
    </ul>
  );
}
