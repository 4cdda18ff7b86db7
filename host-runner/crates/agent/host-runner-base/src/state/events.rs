//! The agent's event stream: a bounded ring buffer that each reader pulls from at its own pace.
//!
//! A reader that falls behind gets [`EventsLost`] and must reload the snapshot, so a slow reader never blocks
//! the agent.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::{EventBody, EventCursor};
use tokio::sync::watch;

/// Maximum number of buffered events.
const EVENTS_MAX: usize = 4096;
/// Maximum total size of the buffered JSON.
const BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of events returned by one read.
const BATCH_MAX: usize = 64;

/// The events after a cursor have been evicted, or the cursor belongs to another run of the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("events after {after} are no longer available; reload the snapshot")]
pub struct EventsLost {
    /// The requested cursor.
    pub after: EventCursor,
}

/// An event, serialized once for all readers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedEvent {
    /// Position in the stream.
    pub cursor: EventCursor,
    /// The [`EventBody`] as JSON.
    pub json: Arc<str>,
}

#[derive(Debug)]
struct Ring {
    entries: VecDeque<EncodedEvent>,
    bytes: usize,
    /// Sequence number of the newest event, or 0 if there has been none.
    last: u64,
}

/// Buffers recent events and notifies readers of new ones.
#[derive(Debug)]
pub struct EventLog {
    epoch: u64,
    ring: Mutex<Ring>,
    last: watch::Sender<u64>,
}

impl EventLog {
    /// Creates an empty log. `epoch` must be unique to this run of the agent.
    pub fn new(epoch: u64) -> Self {
        Self {
            epoch,
            ring: Mutex::new(Ring {
                entries: VecDeque::new(),
                bytes: 0,
                last: 0,
            }),
            last: watch::Sender::new(0),
        }
    }

    fn ring(&self) -> MutexGuard<'_, Ring> {
        // The ring is consistent wherever a panic can occur, so lock poisoning is safe to ignore.
        self.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends an event and wakes the readers.
    pub fn publish(&self, body: &EventBody) {
        let json: Arc<str> = match serde_json::to_string(body) {
            Ok(json) => json.into(),
            Err(error) => {
                tracing::error!(%error, "cannot serialize event; dropping it");
                return;
            }
        };
        let mut ring = self.ring();
        ring.last += 1;
        ring.bytes += json.len();
        let cursor = EventCursor {
            epoch: self.epoch,
            sequence: ring.last,
        };
        ring.entries.push_back(EncodedEvent { cursor, json });
        while ring.entries.len() > EVENTS_MAX || ring.bytes > BYTES_MAX {
            let Some(oldest) = ring.entries.pop_front() else {
                break;
            };
            ring.bytes -= oldest.json.len();
        }
        let last = ring.last;
        drop(ring);
        self.last.send_replace(last);
    }

    /// Returns the cursor of the newest event.
    pub fn cursor(&self) -> EventCursor {
        EventCursor {
            epoch: self.epoch,
            sequence: self.ring().last,
        }
    }

    /// Returns up to 64 events that follow `after`. The list is empty if the reader is up to date.
    pub fn read(&self, after: EventCursor) -> Result<Vec<EncodedEvent>, EventsLost> {
        let ring = self.ring();
        let oldest_sequence = ring
            .entries
            .front()
            .map_or(ring.last + 1, |entry| entry.cursor.sequence);
        if after.epoch != self.epoch || after.sequence > ring.last || after.sequence + 1 < oldest_sequence {
            return Err(EventsLost { after });
        }
        let skip = usize::try_from(after.sequence + 1 - oldest_sequence).unwrap_or(usize::MAX);
        Ok(ring.entries.iter().skip(skip).take(BATCH_MAX).cloned().collect())
    }

    /// Returns a receiver that is notified of every new event.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.last.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::{HostUsage, Mib, Timestamp};
    use uuid::Uuid;

    fn deleted(number: u128) -> EventBody {
        EventBody::InstanceDeleted {
            id: Uuid::from_u128(number),
        }
    }

    fn usage() -> HostUsage {
        HostUsage {
            sampled_at: Timestamp::from_unix_ms(0).unwrap(),
            cpu_percent: 0.0,
            memory_used_mib: Mib::ZERO,
            memory_promised_mib: Mib::ZERO,
            memory_free_mib: Mib::ZERO,
            memory_shared_mib: None,
            disk_total_mib: Mib::ZERO,
            disk_promised_mib: Mib::ZERO,
            disk_free_mib: Mib::ZERO,
            disk_available_mib: None,
            storages: Vec::new(),
            uptime_s: 0,
        }
    }

    #[test]
    fn read_returns_events_after_cursor_in_order() {
        let log = EventLog::new(7);
        let start = log.cursor();
        for number in 0..3 {
            log.publish(&deleted(number));
        }
        let sequences: Vec<u64> = log
            .read(start)
            .unwrap()
            .iter()
            .map(|entry| entry.cursor.sequence)
            .collect();
        assert_eq!(sequences, [1, 2, 3]);
        assert_eq!(log.read(log.cursor()), Ok(Vec::new()));
    }

    #[test]
    fn cursor_from_other_run_or_future_is_rejected() {
        let log = EventLog::new(7);
        log.publish(&deleted(1));
        for (epoch, sequence) in [(8, 0), (7, 2)] {
            let after = EventCursor { epoch, sequence };
            assert_eq!(log.read(after), Err(EventsLost { after }));
        }
    }

    #[test]
    fn slow_reader_gets_events_lost() {
        let log = EventLog::new(1);
        let start = log.cursor();
        for number in 0..=EVENTS_MAX as u128 {
            log.publish(&deleted(number));
        }
        assert_eq!(log.read(start), Err(EventsLost { after: start }));
        let oldest_valid = EventCursor {
            epoch: 1,
            sequence: 1,
        };
        assert_eq!(log.read(oldest_valid).unwrap().len(), BATCH_MAX);
        assert_eq!(log.ring().entries.len(), EVENTS_MAX);
    }

    #[test]
    fn byte_limit_evicts_old_events() {
        let log = EventLog::new(1);
        let instances = vec![
            (
                Uuid::nil(),
                api::InstanceUsage {
                    cpu_percent: 1.0,
                    memory_mib: api::Mib(1),
                    guest_memory_mib: None,
                    loan: None
                }
            );
            8000
        ];
        let host = usage();
        for _ in 0..20 {
            log.publish(&EventBody::UsageSampled {
                host: host.clone(),
                instances: instances.clone(),
            });
        }
        assert!(log.ring().bytes <= BYTES_MAX);
        assert!(log.ring().entries.len() < 20);
    }
}
