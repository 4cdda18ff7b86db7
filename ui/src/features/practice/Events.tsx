// The practice pool's event log.

import { memo, useState } from 'react';

import type { Event, EventKind } from '../../api/generated/practice';
import { describeEvent } from '../../domain/practiceText';
import { useI18n } from '../../i18n/useI18n';
import { Button } from '../../primitives/Button';
import { Status, type Tone } from '../../primitives/Page';
import { usePractice } from '../../session/usePractice';
import { formatMoment } from './figures';
import styles from './PracticeBar.module.css';

const PAGE_SIZE = 100;
/** Above this speed, events come faster than a screen reader can speak them. */
const ANNOUNCED_SPEED_MAX = 10;

function toneOf(kind: EventKind): Tone {
  switch (kind.event) {
    case 'host_powered_off':
    case 'quorum_lost':
    case 'instance_fenced':
    case 'placement_failed':
    case 'migration_failed':
    case 'plan_aborted':
      return 'no';
    case 'disk_full_changed':
      return kind.full ? 'warn' : 'ok';
    case 'network_changed':
      return kind.hosts.length > 0 ? 'warn' : 'ok';
    case 'host_ready':
    case 'quorum_regained':
    case 'instance_ready':
    case 'failed_over':
    case 'migrated':
      return 'ok';
    default:
      return 'plain';
  }
}

export function LatestEvent() {
  const i18n = useI18n();
  const { store } = usePractice();
  const event = store(({ events }) => events.at(-1));
  const isAnnounced = store(({ isRunning, speed }) => !isRunning || speed <= ANNOUNCED_SPEED_MAX);
  return (
    <p className={styles.latest} aria-live={isAnnounced ? 'polite' : 'off'}>
      {event && <time>{formatMoment(event.at_s, i18n)}</time>} {event && describeEvent(event.kind, i18n)}
    </p>
  );
}

/** The events, newest first. */
export function EventList() {
  const i18n = useI18n();
  const { store } = usePractice();
  const events = store((state) => state.events);
  const eventCount = store((state) => state.eventCount);
  const [limit, setLimit] = useState(PAGE_SIZE);
  if (events.length === 0) return <p className={styles.none}>{i18n.t('practice.events.none')}</p>;
  return (
    <>
      <ol className={styles.events}>
        {events
          .slice(-limit)
          .reverse()
          .map((event, index) => (
            <EventRow key={eventCount - index} event={event} />
          ))}
      </ol>
      {events.length > limit && (
        <Button small kind="quiet" onClick={() => setLimit(limit + PAGE_SIZE)}>
          {i18n.t('practice.events.older')}
        </Button>
      )}
    </>
  );
}

const EventRow = memo(function EventRow({ event: { at_s: atS, kind } }: { event: Event }) {
  const i18n = useI18n();
  return (
    <li>
      <time>{formatMoment(atS, i18n)}</time>
      <Status tone={toneOf(kind)}>{describeEvent(kind, i18n)}</Status>
    </li>
  );
});
