//! Collects the notes about one VM.

use std::collections::BTreeSet;

use api_types::{ImportEffect, ImportNote, ImportTopic};

const NOTES_MAX: usize = 100;
const EXCERPT_CHARS_MAX: usize = 120;
const MESSAGE_CHARS_MAX: usize = 2_000;
/// Number of names that a note lists before it counts the rest.
const LISTED_NAMES_MAX: usize = 12;

/// The notes about one VM. Minor devices and settings share one note each, so that the important ones stand
/// out.
#[derive(Debug, Clone, Default)]
pub(crate) struct Notes {
    list: Vec<ImportNote>,
    omitted_devices: BTreeSet<String>,
    omitted_settings: BTreeSet<String>,
}

impl Notes {
    pub fn changed(&mut self, topic: ImportTopic, subject: &str, message: &str) {
        self.add(ImportEffect::Changed, topic, subject, message);
    }

    pub fn dropped(&mut self, topic: ImportTopic, subject: &str, message: &str) {
        self.add(ImportEffect::Dropped, topic, subject, message);
    }

    pub fn blocked(&mut self, topic: ImportTopic, subject: &str, message: &str) {
        self.add(ImportEffect::Blocked, topic, subject, message);
    }

    fn add(&mut self, effect: ImportEffect, topic: ImportTopic, subject: &str, message: &str) {
        if self.list.len() < NOTES_MAX {
            self.list.push(note(effect, topic, subject, message));
        } else if self.list.len() == NOTES_MAX {
            let message = format!(
                "More than {NOTES_MAX} parts of the VM do not carry over. Remove the devices that it does not need."
            );
            self.list
                .push(note(ImportEffect::Blocked, ImportTopic::Definition, "", &message));
        }
    }

    /// Records a device that a guest normally runs without, such as a sound card.
    pub fn omit_device(&mut self, name: &str) {
        self.omitted_devices.insert(excerpt(name));
    }

    /// Records a setting that is unknown or has no equivalent.
    pub fn omit_setting(&mut self, name: &str) {
        self.omitted_settings.insert(excerpt(name));
    }

    pub fn passthrough(&mut self, subject: &str) {
        self.dropped(
            ImportTopic::Device,
            subject,
            "The device belongs to the source host. After the import, pass through a device of the new host on \
             the Hardware tab.",
        );
    }

    pub fn shared_folder(&mut self, subject: &str) {
        self.dropped(
            ImportTopic::Device,
            subject,
            "The shared folder is on the source host. Copy its files to the new host, and attach that folder on \
             the Hardware tab.",
        );
    }

    pub fn cd_medium(&mut self, subject: &str, medium: &str) {
        let name = excerpt(medium.rsplit(['/', '\\']).next().unwrap_or(medium));
        let message = format!(
            "The CD {name} is not copied, so the drive is empty. If the guest needs it, add it as an image and \
             insert it."
        );
        self.dropped(ImportTopic::Cd, subject, &message);
    }

    pub fn unsafe_location(&mut self, subject: &str, location: &str) {
        let message = format!(
            "The location \"{}\" leads out of the VM's folder or is not a valid name. Put the file beside the \
             definition, and refer to it by its name.",
            excerpt(location)
        );
        self.blocked(ImportTopic::Disk, subject, &message);
    }

    pub fn suspended(&mut self, subject: &str) {
        self.blocked(
            ImportTopic::PowerState,
            subject,
            "The VM is suspended, so its disks lack what is still in memory. Resume it and shut it down.",
        );
    }

    pub fn shared_disk(&mut self, subject: &str) {
        self.changed(
            ImportTopic::Disk,
            subject,
            "The disk is read-only or shared with other VMs. The instance gets a writable copy of its own, so do \
             not use it for a cluster file system.",
        );
    }

    pub fn disk_identity(&mut self, subject: &str) {
        self.changed(
            ImportTopic::Disk,
            subject,
            "The disk's serial number changes. If the guest mounts it by /dev/disk/by-id, switch to the file \
             system's UUID first.",
        );
    }

    pub fn tpm_state_lost(&mut self, subject: &str, cause: &str) {
        let message = format!(
            "{cause}, so the instance gets a new, empty TPM 2.0. Before the import, suspend BitLocker \
             (manage-bde -protectors -disable C:) or have the recovery key ready."
        );
        self.changed(ImportTopic::Tpm, subject, &message);
    }

    pub fn is_blocked(&self) -> bool {
        self.list.iter().any(|note| note.effect == ImportEffect::Blocked)
    }

    /// Returns the notes, the most serious first.
    pub fn finish(mut self) -> Vec<ImportNote> {
        let groups = [
            (
                ImportTopic::Device,
                &self.omitted_devices,
                "The instance does not have these devices",
                "Guests normally run without them; check with a test boot.",
            ),
            (
                ImportTopic::Setting,
                &self.omitted_settings,
                "These settings are unknown or have no equivalent",
                "Check with a test boot that the guest does not depend on them.",
            ),
        ];
        for (topic, names, cause, remedy) in groups {
            if !names.is_empty() {
                let message = format!("{cause}: {}. {remedy}", enumerate(names));
                self.list.push(note(ImportEffect::Dropped, topic, "", &message));
            }
        }
        self.list.sort_by_key(|note| std::cmp::Reverse(note.effect));
        self.list
    }
}

/// Joins names with commas, and counts those beyond the first few.
pub(crate) fn enumerate(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut names = names.into_iter();
    let listed: Vec<String> = names
        .by_ref()
        .take(LISTED_NAMES_MAX)
        .map(|name| excerpt(name.as_ref()))
        .collect();
    match names.count() {
        0 => listed.join(", "),
        rest => format!("{} and {rest} more", listed.join(", ")),
    }
}

pub(crate) fn note(effect: ImportEffect, topic: ImportTopic, subject: &str, message: &str) -> ImportNote {
    ImportNote {
        effect,
        topic,
        subject: excerpt(subject),
        message: one_line(message, MESSAGE_CHARS_MAX),
    }
}

/// Returns the start of untrusted text, fit for a message.
pub(crate) fn excerpt(text: &str) -> String {
    one_line(text, EXCERPT_CHARS_MAX)
}

/// Truncates `text` and replaces its control characters, because notes end up in logs and terminals.
pub(crate) fn one_line(text: &str, chars_max: usize) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    let line: String = text.trim().chars().take(chars_max).map(printable).collect();
    line.trim().to_owned()
}
