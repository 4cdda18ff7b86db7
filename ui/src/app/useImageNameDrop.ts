import { useEffect } from 'react';

import { parseImageReference } from '../domain/containers';
import { useSession } from '../session';

/** Opens the form for a new instance when a container image's name is dragged onto a host, such as from a web page. */
export function useImageNameDrop() {
  const session = useSession();
  useEffect(() => {
    const handle = (event: DragEvent) => {
      const host = event.target instanceof Element ? event.target.closest('[data-machine-id]')?.getAttribute('data-machine-id') : undefined;
      if (!host || !session.supports('guests') || session.view.getState().isPracticeOpen || !event.dataTransfer?.types.includes('text/plain')) return;
      event.preventDefault();
      const image = event.type === 'drop' ? parseImageReference(event.dataTransfer.getData('text/plain')) : undefined;
      if (image !== undefined) session.view.getState().openDialog({ kind: 'new_instance', template: undefined, image, host });
    };
    const types = ['dragover', 'drop'] as const;
    for (const type of types) document.addEventListener(type, handle);
    return () => types.forEach((type) => document.removeEventListener(type, handle));
  }, [session]);
}
