import { useMemo } from 'react';

import type { ActivityEntry } from '../../api/generated/contract';
import { Link } from '../../components/Link';
import { describeError } from '../../domain/errors';
import { formatTime, formatTimestamp } from '../../domain/format';
import { sortNewestFirst, timelinePosition, selectTimelineMarkers, severityOf } from '../../domain/activityTimeline';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Card, EmptyState } from '../../primitives/Page';
import { Disclosure } from '../../primitives/Panel';
import { tooltipProps } from '../../primitives/Tooltip';
import { useNow } from '../../primitives/useNow';
import { useSession } from '../../session';
import { showCommandError } from '../../session/instances';
import styles from './EventLog.module.css';
import { useEntryDescriber, useEntrySummarizer } from './useEntryText';

const TIMELINE_SPAN_MS = 3_600_000;
/** With more dots than this, the timeline becomes unreadable. */
const TIMELINE_DOTS_MAX = 120;

/** The events that this app has observed: a timeline of the last hour, and a list. */
export function EventLog() {
  const i18n = useI18n();
  const entries = useSession().activity((state) => state.entries);
  return (
    <Card title={i18n.t('activity.title')} padded>
      {entries.length === 0 ? (
        <EmptyState icon="tasks" title={i18n.t('activity.empty')} />
      ) : (
        <>
          <Timeline entries={entries} />
          <EntryList entries={entries} />
        </>
      )}
    </Card>
  );
}

function Timeline({ entries }: { entries: readonly ActivityEntry[] }) {
  const i18n = useI18n();
  const now = useNow(10_000);
  const describeEntry = useEntryDescriber();
  const dots = useMemo(
    () =>
      selectTimelineMarkers(
        entries.filter(({ at }) => timelinePosition(at, now, TIMELINE_SPAN_MS) !== undefined),
        TIMELINE_DOTS_MAX,
      ).flatMap((entry) => {
        const position = timelinePosition(entry.at, now, TIMELINE_SPAN_MS);
        return position === undefined ? [] : [{ entry, position }];
      }),
    [entries, now],
  );
  return (
    <div className={styles.time} role="img" aria-label={i18n.t('activity.timeline')}>
      <div className={styles.track}>
        {dots.map(({ entry, position }) => (
          <i
            key={entry.id}
            data-weight={severityOf(entry.kind)}
            style={{ left: `${String(position * 100)}%` }}
            data-tip={`${formatTime(new Date(entry.at), i18n.locale)} · ${describeEntry(entry)}`}
          />
        ))}
        <i data-weight="now" style={{ left: '100%' }} />
      </div>
      <div className={styles.ends}>
        <span>{i18n.t('activity.hour')}</span>
        <span>{i18n.t('activity.now', { time: formatTime(new Date(now), i18n.locale) })}</span>
      </div>
    </div>
  );
}

function EntryList({ entries }: { entries: readonly ActivityEntry[] }) {
  const session = useSession();
  const i18n = useI18n();
  const hasMore = session.activity((state) => state.hasMore);
  const now = useNow(60_000);
  const loadOlder = () => {
    const request = session.activity.getState().loadOlder();
    request.catch((thrown: unknown) => showCommandError(session.toasts, thrown));
  };
  return (
    <div className={styles.list}>
      <ol>
        {sortNewestFirst(entries).map((entry) => (
          <EntryRow key={entry.id} entry={entry} now={now} />
        ))}
      </ol>
      {hasMore && <Button onClick={loadOlder}>{i18n.t('activity.older')}</Button>}
    </div>
  );
}

function EntryRow({ entry, now }: { entry: ActivityEntry; now: number }) {
  const session = useSession();
  const i18n = useI18n();
  const instanceExists = session.pool((state) => entry.instance_id !== null && state.pool.places.has(entry.instance_id));
  const text = useEntrySummarizer()(entry);
  const errorText = entry.error && describeError(entry.error, i18n);
  return (
    <li data-weight={severityOf(entry.kind)}>
      <time dateTime={entry.at}>{formatTimestamp(new Date(entry.at), new Date(now), i18n.locale)}</time>
      <div>
        {instanceExists && entry.instance_id !== null ? (
          <Link kind="name" to={{ page: 'instance', id: entry.instance_id }}>
            {text}
          </Link>
        ) : (
          <span>{text}</span>
        )}
        {errorText && (
          <small>
            {i18n.join(errorText.cause, errorText.remedy)}
            <Disclosure title={i18n.t('details.technical')}>{errorText.details}</Disclosure>
          </small>
        )}
      </div>
      {entry.request_id !== null && errorText && (
        <code {...tooltipProps(i18n.t('activity.request', { id: entry.request_id }))}>{entry.request_id.slice(0, 8)}</code>
      )}
    </li>
  );
}
