// Opens a Compose project that was dropped on the window.

import type { Session } from '.';
import { toCommandRefused } from '../platform/platform';
import { showCommandError } from './instances';

/** Opens the form for a new app, with the host under the pointer. A path that is no project may be an image. */
export async function openDroppedProject({ platform, toasts, view }: Pick<Session, 'platform' | 'toasts' | 'view'>, path: string, x: number, y: number) {
  const host = document.elementFromPoint(x, y)?.closest('[data-machine-id]')?.getAttribute('data-machine-id') ?? undefined;
  const { openDialog } = view.getState();
  try {
    openDialog({ kind: 'new_app', dropped: await platform.call('compose_read', { path }), host });
  } catch (thrown) {
    if (toCommandRefused(thrown, '').error.details['why'] === 'no_project') openDialog({ kind: 'add_image', source: path });
    else showCommandError(toasts, thrown);
  }
}
