// Searches the palette's commands and groups the results.

import { searchItems } from '../../domain/search';
import type { I18n } from '../../i18n/useI18n';
import type { Session } from '../../session';
import { listAppActions } from './appActions';
import type { Command } from './command';
import { listHostActions } from './hostActions';
import { listInstanceActions } from './instanceActions';
import { listObjects } from './objects';
import { listPages } from './pages';
import { listPoolActions } from './poolActions';

export interface ResultGroup {
  readonly kind: 'pages' | 'objects' | 'actions';
  readonly commands: readonly Command[];
}

/** Keeps a group with many matches from pushing the next one out of view. */
const MAX_RESULTS_PER_GROUP = 6;

/** Returns a search over the pool as it is now: pages first, then objects, then actions. An empty query lists the pages. */
export function createCommandSearch(session: Session, i18n: I18n): (query: string) => readonly ResultGroup[] {
  const pages: ResultGroup = { kind: 'pages', commands: session.supported(listPages(session, i18n)) };
  let groups: readonly ResultGroup[] | undefined;
  return (query) => {
    if (query.trim() === '') return [pages];
    // A large pool has tens of thousands of actions, which must not delay the opening of the palette.
    groups ??= [
      pages,
      { kind: 'objects', commands: listObjects(session, i18n) },
      {
        kind: 'actions',
        commands: [listPoolActions, listInstanceActions, listHostActions, listAppActions].flatMap((list) => session.supported(list(session, i18n))),
      },
    ];
    return groups
      .map(({ kind, commands }) => ({ kind, commands: searchItems(query, commands).slice(0, MAX_RESULTS_PER_GROUP) }))
      .filter(({ commands }) => commands.length > 0);
  };
}
