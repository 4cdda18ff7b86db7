import { useSession } from '.';
import type { OpenDialog } from './view';

/** Closes the dialog that it is used in, and no other: its work may end long after somebody has left it and opened the next. */
export function useCloseDialog(backTo?: OpenDialog): () => void {
  const { view } = useSession();
  const own = view((state) => state.dialog);
  return () => {
    const { dialog, openDialog } = view.getState();
    if (dialog === own) openDialog(backTo);
  };
}
