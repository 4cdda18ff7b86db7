import { useEffect, type ReactNode } from 'react';
import { createPortal } from 'react-dom';

import styles from './Paper.module.css';

/** A page that is printed as soon as it is there, and seen on paper alone. */
export function Paper({ label, onDone, children }: { label: string; onDone: () => void; children: ReactNode }) {
  useEffect(() => {
    window.addEventListener('afterprint', onDone, { once: true });
    window.print();
    return () => window.removeEventListener('afterprint', onDone);
    // Printed once, as it was when it was asked for.
    // eslint-disable-next-line react-hooks/exhaustive-deps
  }, []);
  return createPortal(
    <section className={styles.sheet} aria-label={label}>
      {children}
    </section>,
    document.body,
  );
}
