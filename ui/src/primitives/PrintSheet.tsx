import { useEffect, type ReactNode } from 'react';
import { createPortal } from 'react-dom';

import styles from './PrintSheet.module.css';

/** Print-only content. Opens the print dialog on mount. */
export function PrintSheet({ label, onDone, children }: { label: string; onDone: () => void; children: ReactNode }) {
  useEffect(() => {
    window.addEventListener('afterprint', onDone, { once: true });
    window.print();
    return () => window.removeEventListener('afterprint', onDone);
    // Print once, with the content as of mounting.
    // oxlint-disable-next-line react-hooks/exhaustive-deps
  }, []);
  return createPortal(
    <section className={styles.sheet} aria-label={label}>
      {children}
    </section>,
    document.body,
  );
}
