import type { ReactNode } from 'react';

import styles from './Badge.module.css';
import { tooltipProps } from './Tooltip';

/** A short status label. */
export function Badge({ children, tone = 'plain', title }: { children: ReactNode; tone?: 'plain' | 'ok' | 'warn' | 'no' | 'accent'; title?: string }) {
  return (
    <span className={styles.badge} data-tone={tone} {...(title !== undefined && tooltipProps(title))}>
      {children}
    </span>
  );
}
