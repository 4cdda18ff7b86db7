import { useState } from 'react';

import { useSession } from '.';
import type { OpenDialog } from './view';

/** What was typed in a dialog that has given way to another one. */
const drafts = new WeakMap<OpenDialog, unknown>();

/** A way from a form to another dialog and back: once that is closed the form opens again, with the `draft` that it was left with. */
export function useDetour<Draft>(): { readonly draft: Draft | undefined; readonly leave: (to: OpenDialog, draft: Draft) => void } {
  const { view } = useSession();
  const [from] = useState(() => view.getState().dialog);
  const leave = (to: OpenDialog, draft: Draft) => {
    if (from) drafts.set(from, draft);
    view.getState().openDialog(to);
    const end = view.subscribe(({ dialog, openDialog }) => {
      if (dialog === to) return;
      end();
      if (dialog === undefined) openDialog(from);
    });
  };
  return { draft: from && (drafts.get(from) as Draft | undefined), leave };
}
