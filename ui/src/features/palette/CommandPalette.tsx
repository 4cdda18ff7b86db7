import { useEffect, useId, useMemo, useState, type KeyboardEvent } from 'react';

import { useI18n } from '../../i18n/useI18n';
import { Dialog } from '../../primitives/Dialog';
import { Icon } from '../../primitives/Icon';
import { useSession } from '../../session';
import { useCloseDialog } from '../../session/useCloseDialog';
import type { Command } from './command';
import styles from './CommandPalette.module.css';
import { createCommandSearch } from './commandSearch';

/** The command palette (Ctrl+K): finds pages, objects and actions. */
export function CommandPalette() {
  const session = useSession();
  const i18n = useI18n();
  const id = useId();
  const close = useCloseDialog();
  const [query, setQuery] = useState('');
  const [chosen, setChosen] = useState<Command | undefined>(undefined);
  const search = useMemo(() => createCommandSearch(session, i18n), [session, i18n]);
  const groups = useMemo(() => search(query), [search, query]);
  const results = groups.flatMap(({ commands }) => commands);
  // Typing "mail" and Enter must open the instance of that name, not the page that has "email" as a synonym.
  const active = chosen ?? results.find(({ title }) => title.toLowerCase() === query.trim().toLowerCase()) ?? results[0];
  const optionId = (command: Command) => `${id}-${String(results.indexOf(command))}`;
  const activeId = active && optionId(active);

  useEffect(() => {
    if (activeId !== undefined) document.getElementById(activeId)?.scrollIntoView({ block: 'nearest' });
  }, [activeId]);

  const run = (command: Command) => {
    close();
    command.run();
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!active || (step === undefined && event.key !== 'Enter')) return;
    event.preventDefault();
    if (step === undefined) run(active);
    else setChosen(results.at((results.indexOf(active) + step) % results.length));
  };
  return (
    <Dialog hideHeader title={i18n.t('palette.title')} closeLabel={i18n.t('dialog.close')} onClose={close}>
      <div className={styles.field}>
        <Icon name="search" />
        <input
          role="combobox"
          aria-label={i18n.t('palette.title')}
          aria-expanded={results.length > 0}
          aria-controls={`${id}-list`}
          aria-activedescendant={activeId}
          placeholder={i18n.t('palette.placeholder')}
          value={query}
          spellCheck={false}
          onChange={(event) => {
            setQuery(event.target.value);
            setChosen(undefined);
          }}
          onKeyDown={onKeyDown}
        />
      </div>
      <div id={`${id}-list`} role="listbox" aria-label={i18n.t('palette.results')} className={styles.list}>
        {groups.map(({ kind, commands }) => (
          <div key={kind} role="group" aria-label={i18n.t(`palette.group.${kind}`)}>
            <p aria-hidden="true">{i18n.t(`palette.group.${kind}`)}</p>
            {commands.map((command) => (
              // Keyboard events are handled by the input, as the combobox pattern requires.
              // oxlint-disable-next-line jsx-a11y/click-events-have-key-events
              <div
                key={optionId(command)}
                id={optionId(command)}
                role="option"
                tabIndex={-1}
                aria-selected={command === active}
                onClick={() => run(command)}
                onPointerMove={() => setChosen(command)}
              >
                <Icon name={command.icon} />
                <span>{command.title}</span>
                <small>{command.detail}</small>
              </div>
            ))}
          </div>
        ))}
      </div>
      {results.length === 0 && <p className={styles.none}>{i18n.t('palette.none')}</p>}
    </Dialog>
  );
}
