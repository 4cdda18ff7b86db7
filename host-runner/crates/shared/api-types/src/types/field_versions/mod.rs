//! The rule by which hosts merge their copies of a setting, so that no confirmed change is lost.
//!
//! An entry of a gossiped store, such as a user, remembers for each [`Field`] which changes it has seen. Changes of
//! different fields, or of different items of a list, all survive a merge. Of simultaneous changes of one field, a
//! person's wins over the pool's own, then the more restrictive, then the later. The others are kept as
//! [overruled](OverruledChange) until someone dismisses them or sets the field again.

mod deletion;
mod field;
mod list;
mod register;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::deletion::{DeletedVersions, Deletion, apply_deletions};
pub use self::field::Field;
pub use self::register::Author;
use self::register::{Register, Stamp};
use super::Timestamp;

/// What an entry remembers of the changes of its fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldVersions {
    /// The version at which the entry was last written as a whole. Only copies that agree on it merge by field.
    base: i64,
    /// The fields that have changed since, by JSON pointer.
    fields: BTreeMap<String, Register>,
}

impl fmt::Debug for FieldVersions {
    /// Omits the values, which may be secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.fields.keys()).finish()
    }
}

impl Ord for FieldVersions {
    /// The order has no meaning. It lets all hosts break a tie in the same way.
    fn cmp(&self, other: &Self) -> Ordering {
        let text = |versions| serde_json::to_string(versions).unwrap_or_default();
        text(self).cmp(&text(other))
    }
}

impl PartialOrd for FieldVersions {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl FieldVersions {
    /// The name of the member that an entry has them in.
    pub const MEMBER: &str = "field_versions";

    /// Returns an entry's versions. One that has none was written as a whole.
    fn of(entry: &impl MergedByField) -> Self {
        entry.field_versions().cloned().unwrap_or_else(|| Self {
            base: entry.whole_version(),
            fields: BTreeMap::new(),
        })
    }

    /// Returns the versions that an entry keeps if `author` changes it without [recording](MergedByField::record_edit)
    /// that, which only the pool may, and only as long as no person has edited it.
    pub(super) fn unrecorded(entry: &impl MergedByField, author: Author) -> Option<Self> {
        Some(Self::of(entry)).filter(|versions| author.is_automatic && versions.fields.is_empty())
    }

    fn join(&mut self, other: Self) {
        for (pointer, register) in other.fields {
            self.fields.entry(pointer).or_default().join(register);
        }
    }

    /// Returns `settings` with the winning value in each field that has changed.
    fn apply(&self, fields: &[Field], settings: Value) -> Value {
        let mut values = field::split(fields, settings);
        for (field, value) in fields.iter().zip(&mut values) {
            if let Some(register) = self.fields.get(field.pointer) {
                *value = register.value(field);
            }
        }
        field::assemble(fields, values)
    }

    /// Marks the changes that are not in effect in `settings`.
    fn mark_overruled(&mut self, fields: &[Field], settings: Value) {
        for (field, value) in fields.iter().zip(field::split(fields, settings)) {
            if let Some(register) = self.fields.get_mut(field.pointer) {
                register.mark_overruled(&value);
            }
        }
    }
}

/// An entry of a gossiped store. Whoever changes one calls [`record_edit`](Self::record_edit).
#[doc(hidden)]
pub trait MergedByField: Clone + PartialEq {
    /// The part that people edit. It serializes as `null` if the entry is deleted.
    type Settings: Serialize + DeserializeOwned;

    /// Lists the fields, each after any that contains it. The first is [`Field::REST`].
    fn fields(&self) -> &'static [Field];
    /// Returns the settings.
    fn settings(&self) -> Self::Settings;
    /// Replaces the settings.
    fn set_settings(&mut self, settings: Self::Settings);
    /// Returns what a report calls the entry.
    fn subject(&self) -> (ChangedObject, String);

    /// Returns the version of the entry as a whole, which every edit raises.
    fn whole_version(&self) -> i64;
    /// Raises that version by the smallest step.
    fn raise_version(&mut self);
    /// Orders the copies of an entry by that version, totally, and as the previous release does.
    fn rank(&self) -> impl Ord;

    /// Returns the versions of the fields.
    fn field_versions(&self) -> Option<&FieldVersions>;
    /// Replaces the versions of the fields.
    fn set_field_versions(&mut self, versions: FieldVersions);

    /// Returns whether the settings, which a merge has combined, are within their limits.
    fn is_within_limits(&self) -> bool {
        true
    }

    /// Takes from an earlier copy the members that are no settings and have a rule of their own.
    fn absorb(&mut self, _earlier: &Self) {}

    /// Notes how this entry differs from `previous`. For a new entry that other hosts may create too, `previous` has no
    /// settings and the version 0.
    fn record_edit(&mut self, previous: &Self, author: Author) {
        let fields = self.fields();
        let before = field::split(fields, settings_of(previous));
        let after = field::split(fields, settings_of(self));

        let mut versions = FieldVersions::of(previous);
        for ((field, before), after) in fields.iter().zip(before).zip(after) {
            match versions.fields.entry(field.pointer.to_owned()) {
                Entry::Vacant(_) if before == after => {}
                Entry::Vacant(vacant) => {
                    let register = vacant.insert(Register::starting_from(field, &before));
                    register.record(field, &before, after, author);
                }
                Entry::Occupied(register) => register.into_mut().record(field, &before, after, author),
            }
        }
        self.set_field_versions(versions);
    }

    /// [Records](Self::record_edit) an edit whose author has only raised the version of `previous`.
    fn record_if_edited(&mut self, previous: Option<&Self>, author: Author) {
        let is_unrecorded = |previous: &&Self| {
            previous.whole_version() < self.whole_version()
                && previous.field_versions() == self.field_versions()
        };
        if let Some(previous) = previous.filter(is_unrecorded) {
            self.record_edit(previous, author);
        }
    }

    /// Merges two copies of an entry. Hosts that go on exchanging their results end with the same one.
    #[must_use]
    fn merged(self, other: Self) -> Self {
        self.merged_if(other, Self::is_within_limits)
    }

    /// Like [`merged`](Self::merged), with rules that only the caller knows. If the changes do not fit together,
    /// the later copy's settings stay, and the other changes count as overruled.
    #[must_use]
    fn merged_if(self, other: Self, is_valid: impl Fn(&Self) -> bool) -> Self {
        if self == other {
            return self;
        }

        let is_earlier = (self.rank(), self.field_versions()) < (other.rank(), other.field_versions());
        let (mut later, earlier) = if is_earlier { (other, self) } else { (self, other) };
        later.absorb(&earlier);

        // The previous release sends entries back without their versions. An edit that it has made replaces the entry.
        let known = FieldVersions::of(&later);
        let news = FieldVersions::of(&earlier);
        if known.base != news.base {
            return later;
        }

        let mut versions = known.clone();
        versions.join(news);
        if versions == known {
            return later;
        }

        let fields = later.fields();
        let combined = serde_json::from_value(versions.apply(fields, settings_of(&later)));
        let combined = combined.ok().map(|settings| {
            let mut combined = later.clone();
            combined.set_settings(settings);
            combined
        });
        let mut merged = combined.filter(is_valid).unwrap_or(later);

        // The higher version makes the result win where entries are compared as a whole.
        versions.mark_overruled(fields, settings_of(&merged));
        merged.set_field_versions(versions);
        merged.raise_version();
        merged
    }

    /// Lists the confirmed changes of people that are not in effect.
    fn overruled_changes(&self) -> Vec<OverruledChange> {
        list_changes(self, |register| register.overruled().collect())
    }

    /// Forgets the [overruled changes](Self::overruled_changes), on every host that this copy reaches.
    fn dismiss_overruled(&mut self) {
        if self.overruled_changes().is_empty() {
            return;
        }

        let mut versions = FieldVersions::of(self);
        versions.fields.values_mut().for_each(Register::drop_overruled);
        self.set_field_versions(versions);
        self.raise_version();
    }
}

/// Describes the writes that `select` finds in each of an entry's registers.
fn list_changes(
    entry: &impl MergedByField,
    select: impl Fn(&Register) -> Vec<Stamp>,
) -> Vec<OverruledChange> {
    let mut changes = Vec::new();
    for (pointer, register) in entry
        .field_versions()
        .iter()
        .flat_map(|versions| &versions.fields)
    {
        for stamp in select(register) {
            let (object, name) = entry.subject();
            changes.push(OverruledChange {
                object,
                name,
                field: pointer.trim_start_matches('/').replace('/', "."),
                host: stamp.host,
                changed_at: Timestamp::from_unix_ms(stamp.at).unwrap_or_default(),
            });
        }
    }
    changes
}

fn settings_of(entry: &impl MergedByField) -> Value {
    serde_json::to_value(entry.settings()).unwrap_or_default()
}

/// Reduces the copies that have the same key to one each, and orders the result by key.
#[doc(hidden)]
pub fn merge_copies<E, K: Ord>(
    copies: impl IntoIterator<Item = E>,
    key: impl Fn(&E) -> K,
    merge: impl Fn(E, E) -> E,
) -> Vec<E> {
    let mut merged = BTreeMap::new();
    for copy in copies {
        let key = key(&copy);
        let entry = match merged.remove(&key) {
            Some(known) => merge(known, copy),
            None => copy,
        };
        merged.insert(key, entry);
    }
    merged.into_values().collect()
}

/// A confirmed change that is not in effect, because the same setting was changed or deleted elsewhere at that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct OverruledChange {
    /// The kind of what was changed.
    pub object: ChangedObject,
    /// Its name.
    pub name: String,
    /// The setting as the API names it, such as `quota.vcpus`. Empty for the settings that change only together.
    pub field: String,
    /// ID of the host or the desktop app through which the change was made.
    pub host: Uuid,
    /// When the change was made.
    pub changed_at: Timestamp,
}

impl fmt::Display for OverruledChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.object, self.name)?;
        if !self.field.is_empty() {
            write!(f, " ({})", self.field)?;
        }
        Ok(())
    }
}

/// What an [`OverruledChange`] belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ChangedObject {
    /// A user.
    User,
    /// The firewall rules of a group.
    GroupFirewall,
    /// A service.
    Service,
    /// A backup job.
    BackupJob,
    /// A remote backup target.
    BackupTarget,
    /// The off-site copy of a backup job.
    OffsiteCopy,
    /// The restore tests of a backup job.
    RestoreTests,
    /// A host.
    Host,
    /// An ingress gateway.
    Gateway,
    /// An instance template.
    Template,
    /// The passkeys and the password of a user.
    Credentials,
    /// A setting of the pool, named by the key of its record, or `automation`.
    PoolSetting,
    /// A value added in a newer version.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for ChangedObject {
    /// Writes the words that precede the object's name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => "user",
            Self::GroupFirewall => "the firewall of group",
            Self::Service => "service",
            Self::BackupJob => "backup job",
            Self::BackupTarget => "backup target",
            Self::OffsiteCopy => "the off-site copy of job",
            Self::RestoreTests => "the restore tests of job",
            Self::Host => "host",
            Self::Gateway => "ingress gateway",
            Self::Template => "template",
            Self::Credentials => "the credentials of user",
            Self::PoolSetting | Self::Unknown => "the pool's setting",
        })
    }
}
