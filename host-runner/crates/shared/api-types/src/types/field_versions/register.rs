//! The changes of one field that no later change has replaced: a multi-value register with a version vector.
//!
//! A list is one register too. Each of its writes names an item, and replaces only the earlier writes of that item.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::Timestamp;
use super::field::Field;
use super::list::{self, Position};

/// Number of removed items that a list remembers. An older removal still holds, but no longer counts against a
/// simultaneous change of that item.
const REMOVALS_MAX: usize = 64;

/// Who changes an entry, and when.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Author {
    /// The host or the desktop app that stores the change first.
    pub host: Uuid,
    /// The time of the change.
    pub now: Timestamp,
    pub(super) is_automatic: bool,
}

impl Author {
    /// A person, or a program of theirs.
    pub fn person(host: Uuid, now: Timestamp) -> Self {
        Self {
            host,
            now,
            is_automatic: false,
        }
    }

    /// The pool itself. Its change loses against a person's, and that is not reported.
    pub fn pool(host: Uuid, now: Timestamp) -> Self {
        Self {
            is_automatic: true,
            ..Self::person(host, now)
        }
    }
}

/// Identifies a write within its field.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// Unix time in milliseconds, but later than every write that the host had seen, whatever its clock said.
    pub at: i64,
    pub host: Uuid,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Write {
    stamp: Stamp,
    #[serde(default, skip_serializing_if = "Value::is_null")]
    value: Value,
    /// In a list, the stamp of the write that added the item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    item: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    position: Position,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_automatic: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_overruled: bool,
}

impl Write {
    /// Orders simultaneous writes. The greatest takes effect.
    fn precedence(&self, field: &Field) -> impl Ord + use<> {
        let strictness = (field.strictness)(&self.value);
        (
            !self.is_automatic,
            field.deletes(&self.value),
            strictness,
            self.stamp,
        )
    }
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Register {
    /// For each host, the time of its last write that this copy has seen. One that is not in `writes` was replaced.
    seen: BTreeMap<Uuid, i64>,
    /// Ordered by stamp.
    writes: Vec<Write>,
}

impl Register {
    /// Returns the register for a field's first change. The items that a list had get the same stamps on every host.
    pub fn starting_from(field: &Field, value: &Value) -> Self {
        let mut register = Self::default();
        if field.is_list {
            let nobody = Author::pool(Uuid::nil(), Timestamp::default());
            register.record_list(field, items_of(value), nobody);
        }
        register
    }

    fn has_seen(&self, stamp: Stamp) -> bool {
        self.seen.get(&stamp.host).is_some_and(|at| stamp.at <= *at)
    }

    /// Keeps each write that neither copy has replaced.
    pub fn join(&mut self, other: Self) {
        let other_has = |stamp| {
            other
                .writes
                .binary_search_by_key(&stamp, |write| write.stamp)
                .is_ok()
        };
        self.writes
            .retain(|write| !other.has_seen(write.stamp) || other_has(write.stamp));

        let mut news = other.writes;
        news.retain(|write| !self.has_seen(write.stamp));
        self.writes.append(&mut news);
        self.writes.sort_by_key(|write| write.stamp);

        for (host, at) in other.seen {
            let known = self.seen.entry(host).or_insert(at);
            *known = at.max(*known);
        }
    }

    /// Returns the write that is in effect for each item that has not been removed, in the order of the list.
    fn winners(&self, field: &Field) -> Vec<&Write> {
        let mut by_item: BTreeMap<Option<Stamp>, &Write> = BTreeMap::new();
        for write in &self.writes {
            let winner = by_item.entry(write.item).or_insert(write);
            if write.precedence(field) > winner.precedence(field) {
                *winner = write;
            }
        }

        let mut winners: Vec<&Write> = by_item.into_values().collect();
        winners.retain(|write| !write.value.is_null());
        winners.sort_by_key(|write| &write.position);
        winners
    }

    /// Returns the value that the writes give the field.
    pub fn value(&self, field: &Field) -> Value {
        let mut values = Vec::new();
        for write in self.winners(field) {
            // Two people may have added the same item.
            if !values.contains(&write.value) {
                values.push(write.value.clone());
            }
        }

        if field.is_list {
            Value::Array(values)
        } else {
            values.pop().unwrap_or_default()
        }
    }

    /// Records that an edit has found the field at `before`, and left it at `after`.
    pub fn record(&mut self, field: &Field, before: &Value, after: Value, author: Author) {
        if field.is_list {
            self.record_list(field, items_of(&after), author);
        } else if *before != after || self.value(field) != after {
            self.writes.clear();
            self.push(after, author);
        }
    }

    fn record_list(&mut self, field: &Field, items: &[Value], author: Author) {
        let present: Vec<Write> = self.winners(field).into_iter().cloned().collect();
        let placed: Vec<_> = present
            .iter()
            .map(|write| (&write.value, &write.position))
            .collect();

        for change in list::changes(field, &placed, items, author.host) {
            let item = change.replaces.and_then(|index| present[index].item);
            self.writes.retain(|write| item.is_none() || write.item != item);

            let write = self.push(change.value, author);
            write.item = item.or(Some(write.stamp));
            write.position = change.position;
        }

        let is_removal = |write: &Write| write.value.is_null() && !write.is_overruled;
        let removals = self.writes.iter().filter(|write| is_removal(write)).count();
        let oldest = self.writes.iter().filter(|write| is_removal(write));
        let forgotten: Vec<_> = oldest
            .take(removals.saturating_sub(REMOVALS_MAX))
            .map(|write| write.item)
            .collect();
        // With all writes of the item, or one that the removal has overruled would take effect.
        self.writes.retain(|write| !forgotten.contains(&write.item));
    }

    /// Adds a write that is later than all that this copy has seen.
    fn push(&mut self, value: Value, author: Author) -> &mut Write {
        let after_others = self.seen.values().map(|at| at.saturating_add(1));
        let stamp = Stamp {
            at: after_others.fold(author.now.unix_ms(), i64::max),
            host: author.host,
        };
        self.seen.insert(stamp.host, stamp.at);

        let index = self.writes.len();
        self.writes.push(Write {
            stamp,
            value,
            item: None,
            position: Position::new(),
            is_automatic: author.is_automatic,
            is_overruled: false,
        });
        &mut self.writes[index]
    }

    /// Marks the writes that are not in effect, given the `value` that the field has got.
    pub fn mark_overruled(&mut self, value: &Value) {
        let is_listed = |write: &Write| items_of(value).contains(&write.value);
        let listed = self.writes.iter().filter(|write| is_listed(write));
        let listed_items: Vec<_> = listed.map(|write| write.item).collect();

        for write in &mut self.writes {
            write.is_overruled = match write.item {
                None => write.value != *value,
                Some(_) if write.value.is_null() => listed_items.contains(&write.item),
                Some(_) => !is_listed(write),
            };
        }
    }

    /// Returns the stamps of the overruled writes that people have made.
    pub fn overruled(&self) -> impl Iterator<Item = Stamp> {
        let writes = self.writes.iter();
        let reported = writes.filter(|write| write.is_overruled && !write.is_automatic);
        reported.map(|write| write.stamp)
    }

    /// Returns the stamps of all writes that people have made.
    pub fn of_people(&self) -> impl Iterator<Item = Stamp> {
        let made = self.writes.iter().filter(|write| !write.is_automatic);
        made.map(|write| write.stamp)
    }

    /// Returns the last write of each host that this copy has seen.
    pub fn last_seen(&self) -> impl Iterator<Item = Stamp> {
        self.seen.iter().map(|(&host, &at)| Stamp { at, host })
    }

    pub fn drop_overruled(&mut self) {
        self.writes.retain(|write| !write.is_overruled);
    }
}

fn items_of(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
