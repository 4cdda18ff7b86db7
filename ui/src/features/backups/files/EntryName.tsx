import { Icon, type IconName } from '../../../primitives/Icon';
import { tooltipProps } from '../../../primitives/Tooltip';
import styles from './BackupFiles.module.css';

interface EntryNameProps {
  icon: IconName;
  name: string;
  note?: string | undefined;
  /** Makes the name a button. */
  onOpen?: (() => void) | undefined;
  disabledReason?: string | undefined;
}

/** The first cell of a volume's or a file's row. */
export function EntryName({ icon, name, note, onOpen, disabledReason }: EntryNameProps) {
  return (
    <span className={styles.name}>
      <Icon name={icon} />
      {onOpen ? (
        <button
          type="button"
          {...(disabledReason === undefined ? { 'data-tip': name } : tooltipProps(disabledReason))}
          aria-disabled={disabledReason !== undefined}
          onClick={onOpen}
        >
          {name}
        </button>
      ) : (
        <span data-tip={name}>{name}</span>
      )}
      {note !== undefined && (
        <span className={styles.note} data-tip={note}>
          {note}
        </span>
      )}
    </span>
  );
}
