import { useEffect, useLayoutEffect, useRef, useState } from 'react';

import type { LogLine } from '../../api/generated/contract';
import { formatError } from '../../domain/errors';
import { formatTimestamp } from '../../domain/format';
import { useI18n } from '../../i18n/useI18n';
import { CommandRefused } from '../../platform';
import { useSession } from '../../session';
import styles from './HostLog.module.css';

const POLL_INTERVAL_MS = 2000;
/** Matches the number of lines that the host retains. */
const LINES_MAX = 1000;
/** Within this distance of the end, the view follows new lines. */
const FOLLOW_THRESHOLD_PX = 40;

/** Live view of the agent's log. Reloads when `connectedSince` changes, because the agent may have been replaced. */
export function HostLog({ hostId, connectedSince }: { hostId: string; connectedSince: string | undefined }) {
  const { platform } = useSession();
  const i18n = useI18n();
  const [lines, setLines] = useState<readonly LogLine[] | undefined>(undefined);
  const [pollError, setPollError] = useState<CommandRefused | undefined>(undefined);
  const listRef = useRef<HTMLOListElement>(null);
  const isFollowingRef = useRef(true);
  useEffect(() => {
    let isActive = true;
    let timer: ReturnType<typeof setTimeout> | undefined;
    let lastLineNumber = 0;
    const poll = async () => {
      try {
        const newLines = await platform.call('host_log', { machine: hostId, after: lastLineNumber });
        if (!isActive) return;
        const isFirstBatch = lastLineNumber === 0;
        lastLineNumber = newLines.at(-1)?.number ?? lastLineNumber;
        setLines((loaded = []) => (isFirstBatch ? newLines : newLines.length === 0 ? loaded : [...loaded, ...newLines].slice(-LINES_MAX)));
        setPollError(undefined);
      } catch (thrown) {
        if (!isActive) return;
        if (!(thrown instanceof CommandRefused)) throw thrown;
        // Keep the loaded lines: the last ones before an outage matter most.
        setPollError(thrown);
      }
      timer = setTimeout(() => void poll(), POLL_INTERVAL_MS);
    };
    void poll();
    return () => {
      isActive = false;
      clearTimeout(timer);
    };
  }, [platform, hostId, connectedSince]);
  useLayoutEffect(() => {
    if (listRef.current && isFollowingRef.current) listRef.current.scrollTop = listRef.current.scrollHeight;
  }, [lines]);
  // oxlint-disable-next-line react/purity -- it only decides whether a line's time is shown with its date
  const now = new Date();
  return (
    <div className={styles.log}>
      {pollError && <p className={styles.none}>{formatError(pollError.error, i18n)}</p>}
      {lines?.length === 0 && <p className={styles.none}>{i18n.t('log.none')}</p>}
      <ol
        ref={listRef}
        // A scrollable log must be focusable for keyboard users.
        // oxlint-disable-next-line jsx-a11y/no-noninteractive-tabindex
        tabIndex={0}
        aria-label={i18n.t('log.title')}
        onScroll={({ currentTarget: { scrollHeight, scrollTop, clientHeight } }) => {
          isFollowingRef.current = scrollHeight - scrollTop - clientHeight < FOLLOW_THRESHOLD_PX;
        }}
      >
        {lines?.map((line) => (
          <li key={line.number} data-level={line.level}>
            <time dateTime={line.at}>{formatTimestamp(new Date(line.at), now, i18n.locale)}</time>
            {line.level !== 'info' && <b>{`${i18n.t(`log.level.${line.level}`)} `}</b>}
            <bdi>{line.text}</bdi>
          </li>
        ))}
      </ol>
    </div>
  );
}
