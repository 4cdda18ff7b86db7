import { useLayoutEffect } from 'react';

/** Marks the document with a mode. The style sheets of the shell and the map adapt their layout to it. */
export function useRootAttribute(name: 'data-lesson' | 'data-projector', isSet = true): void {
  useLayoutEffect(() => {
    document.documentElement.toggleAttribute(name, isSet);
    return () => document.documentElement.removeAttribute(name);
  }, [name, isSet]);
}
