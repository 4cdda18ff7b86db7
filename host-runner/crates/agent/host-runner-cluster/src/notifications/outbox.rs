//! Notifications that must arrive although their cause has passed. They are stored until then, or for a day.

use api::{MailServer, Timestamp};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::message::NotificationMessage;

/// How long changes are collected, so that deleting many backups makes one message.
const BATCH_MS: i64 = 3000;
const RETENTION_MS: i64 = 24 * 60 * 60 * 1000;
const ENTRIES_MAX: usize = 100;
/// Further changes in an entry are only counted.
const CHANGES_MAX: usize = 20;

/// A change that a user has made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangeNotice {
    /// The pool record that says which host reports it.
    pub(super) key: String,
    pub(super) text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Content {
    Message(NotificationMessage),
    Changes {
        listed: Vec<ChangeNotice>,
        unlisted: usize,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OutboxEntry {
    pub(super) id: Uuid,
    pub(super) address: String,
    /// The mail server at the time, or before the change that the entry reports.
    pub(super) former_mail_server: Option<MailServer>,
    pub(super) content: Content,
    queued_at: Timestamp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Outbox(pub(super) Vec<OutboxEntry>);

impl Outbox {
    pub(super) fn add_message(
        &mut self,
        address: &str,
        mail_server: Option<&MailServer>,
        message: &NotificationMessage,
        now: Timestamp,
    ) {
        self.push(address, mail_server, Content::Message(message.clone()), now);
    }

    pub(super) fn add_change(
        &mut self,
        address: &str,
        former_mail_server: Option<&MailServer>,
        notice: ChangeNotice,
        now: Timestamp,
    ) {
        // An entry that is due may be on its way, and would be removed with what was added to it.
        let batch = self.0.iter_mut().find(|entry| {
            let is_same_route =
                entry.address == address && entry.former_mail_server.as_ref() == former_mail_server;
            is_same_route && !entry.is_due(now)
        });

        match batch.map(|entry| &mut entry.content) {
            Some(Content::Changes { listed, .. }) if listed.len() < CHANGES_MAX => listed.push(notice),
            Some(Content::Changes { unlisted, .. }) => *unlisted += 1,
            _ => {
                let content = Content::Changes {
                    listed: vec![notice],
                    unlisted: 0,
                };
                self.push(address, former_mail_server, content, now);
            }
        }
    }

    /// Returns the oldest entry of each address that is due.
    pub(super) fn due(&self, now: Timestamp) -> Vec<OutboxEntry> {
        let mut due: Vec<OutboxEntry> = Vec::new();
        for entry in self.0.iter().filter(|entry| entry.is_due(now)) {
            if due.iter().all(|earlier| earlier.address != entry.address) {
                due.push(entry.clone());
            }
        }
        due
    }

    /// Returns whether an entry has expired.
    pub(super) fn expire(&mut self, now: Timestamp) -> bool {
        let count = self.0.len();
        self.0.retain(|entry| entry.age_ms(now) < RETENTION_MS);
        self.0.len() < count
    }

    pub(super) fn remove(&mut self, id: Uuid) {
        self.0.retain(|entry| entry.id != id);
    }

    fn push(
        &mut self,
        address: &str,
        former_mail_server: Option<&MailServer>,
        content: Content,
        now: Timestamp,
    ) {
        // The oldest entries stay, so that a flood of changes cannot push out the first one.
        if self.0.iter().filter(|entry| entry.address == address).count() >= ENTRIES_MAX {
            tracing::warn!("too many notifications are waiting for a target; dropping the newest");
            return;
        }

        self.0.push(OutboxEntry {
            id: Uuid::now_v7(),
            address: address.to_owned(),
            former_mail_server: former_mail_server.cloned(),
            content,
            queued_at: now,
        });
    }
}

impl OutboxEntry {
    fn age_ms(&self, now: Timestamp) -> i64 {
        now.unix_ms() - self.queued_at.unix_ms()
    }

    fn is_due(&self, now: Timestamp) -> bool {
        // The age is negative if the clock was set back.
        !(0..BATCH_MS).contains(&self.age_ms(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_unix_ms(1_800_000_000_000 + ms).unwrap()
    }

    fn notice() -> ChangeNotice {
        ChangeNotice {
            key: String::new(),
            text: "Ann deleted a backup.".to_owned(),
        }
    }

    #[test]
    fn burst_of_changes_makes_one_bounded_entry_per_address() {
        let mut outbox = Outbox::default();
        for ms in 0..200 {
            outbox.add_change("ada@example.org", None, notice(), at(ms));
            outbox.add_change("bob@example.org", None, notice(), at(ms));
        }
        assert_eq!(outbox.due(at(200)), []);

        outbox.add_change("ada@example.org", None, notice(), at(BATCH_MS));
        let due = outbox.due(at(2 * BATCH_MS));
        let expected = Content::Changes {
            listed: vec![notice(); CHANGES_MAX],
            unlisted: 200 - CHANGES_MAX,
        };
        assert_eq!(
            due.iter().map(|entry| &entry.content).collect::<Vec<_>>(),
            [&expected; 2]
        );
        assert_eq!(outbox.0.len(), 3);
    }

    #[test]
    fn flood_keeps_the_first_entries_until_they_expire() {
        let mut outbox = Outbox::default();
        for number in 0..500 {
            outbox.add_change("ada@example.org", None, notice(), at(number * BATCH_MS));
        }
        assert_eq!((outbox.0.len(), outbox.0[0].queued_at), (ENTRIES_MAX, at(0)));

        assert!(outbox.expire(at(2 * RETENTION_MS)));
        assert_eq!(outbox, Outbox::default());
    }
}
