import { useState } from 'react';
import { create } from 'zustand';

/** The place for notices of each open dialog; that of the one in front is the last. */
const usePlaces = create<{ readonly places: readonly HTMLElement[] }>(() => ({ places: [] }));

/** Offers a dialog's place for notices. The answer takes it back. */
export function offerPlace(place: HTMLElement): () => void {
  usePlaces.setState(({ places }) => ({ places: [...places, place] }));
  return () => usePlaces.setState(({ places }) => ({ places: places.filter((other) => other !== place) }));
}

/** The place in the dialog that was in front when the caller appeared, for as long as that is open: all outside of it is covered and inert. */
export function usePlaceInDialog(): HTMLElement | undefined {
  const [place] = useState(() => usePlaces.getState().places.at(-1));
  return usePlaces(({ places }) => places.find((open) => open === place));
}
