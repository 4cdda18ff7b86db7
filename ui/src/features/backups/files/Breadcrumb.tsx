import { useEffect, useRef } from 'react';

import { useI18n } from '../../../i18n/useI18n';
import { Button } from '../../../primitives/Button';
import { Icon } from '../../../primitives/Icon';
import styles from './BackupFiles.module.css';

/** A folder, or the root of a volume under the volume's name. */
export interface Crumb {
  readonly name: string;
  readonly path: string;
}

/** The way from the list of volumes to the current folder. */
export function Breadcrumb({
  trail,
  disabledReason,
  onChange,
}: {
  trail: readonly Crumb[];
  disabledReason: string | undefined;
  onChange: (trail: readonly Crumb[]) => void;
}) {
  const i18n = useI18n();
  const current = useRef<HTMLSpanElement>(null);
  // The control that opened the folder is gone, and would take the keyboard focus with it.
  useEffect(() => current.current?.focus(), [trail]);
  const names = [i18n.t('backup_files.volumes'), ...trail.map(({ name }) => name)];
  return (
    <nav aria-label={i18n.t('backup_files.location')}>
      <ol className={styles.crumbs}>
        {names.slice(0, -1).map((name, depth) => (
          <li key={depth}>
            <Button kind="quiet" small disabledReason={disabledReason} onClick={() => onChange(trail.slice(0, depth))}>
              {name}
            </Button>
            <Icon name="forward" size={12} />
          </li>
        ))}
        <li key={trail.length}>
          <span ref={current} className={styles.current} tabIndex={-1} aria-current="location">
            {names.at(-1)}
          </span>
        </li>
      </ol>
    </nav>
  );
}
