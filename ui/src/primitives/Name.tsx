import styles from './Name.module.css';

/** A name that is cut in its middle where it has no room: its ending, by which it differs from others, stays. One that `wraps` has that below it instead. */
export function Name({ parts: [beginning, ending], wraps = false }: { parts: readonly [string, string]; wraps?: boolean }) {
  if (ending === '') return <span className={styles.whole}>{beginning}</span>;
  return (
    <span className={styles.name} data-wraps={wraps}>
      <span className={styles.whole}>{beginning}</span>
      <span>{ending}</span>
    </span>
  );
}
