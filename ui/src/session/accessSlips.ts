import type { SavedUser } from '../api/generated/contract';
import type { ViewStore } from './view';

/** Replaces the open dialog with the slips of the users who got a new secret, or closes it if none did. */
export function showAccessSlips(view: ViewStore, saved: readonly SavedUser[]): void {
  const issued = saved.filter(({ secret }) => secret !== undefined);
  view.getState().openDialog(issued.length > 0 ? { kind: 'access_slips', issued } : undefined);
}
