//! The words of a notification: names, numbers and sentences of our own, never what a guest wrote.

use api::{CapabilityName, HaObstacle, Problem};
use serde_json::{Value, json};
use url::Url;

/// More in one message than some chats take.
const LINES_MAX: usize = 10;
/// Gotify's Android app shows no notification at the default priority of 0; from 8 it also sounds and vibrates.
const GOTIFY_PRIORITY: u8 = 8;

/// What is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) title: String,
    pub(super) text: String,
    /// The machine, for programs.
    machine: String,
    /// What has begun, for programs.
    problems: Vec<Problem>,
    /// What is over, for programs.
    solved: Vec<Problem>,
}

impl Message {
    /// Of what has begun, and what is over.
    pub(super) fn of(machine: &str, begun: &[Problem], over: &[Problem]) -> Self {
        let machine = plain(machine);
        let title = match (begun, over) {
            ([], _) => format!("{machine}: solved"),
            ([one], _) => format!("{machine}: {}", title(one)),
            (several, _) => format!("{machine}: {} things need attention", several.len()),
        };
        let mut lines: Vec<String> = begun.iter().take(LINES_MAX).map(sentence).collect();
        if begun.len() > LINES_MAX {
            lines.push(format!("And {} more.", begun.len() - LINES_MAX));
        }
        lines.extend(
            over.iter()
                .take(LINES_MAX)
                .map(|problem| format!("Solved: {}.", self::title(problem))),
        );
        Self {
            text: format!("{title}\n{}", lines.join("\n")),
            title,
            machine,
            problems: begun.to_vec(),
            solved: over.to_vec(),
        }
    }

    /// One that says that messages arrive.
    pub(super) fn test(machine: &str) -> Self {
        let machine = plain(machine);
        let title = format!("{machine}: notifications arrive");
        Self {
            text: format!(
                "{title}\nThis is a test. Millpond writes here when something on this machine needs attention."
            ),
            title,
            machine,
            problems: Vec::new(),
            solved: Vec::new(),
        }
    }

    /// The body that a webhook takes. Some refuse members that they do not know.
    pub(super) fn body(&self, to: &Url) -> Value {
        let host = to.host_str().unwrap_or_default();
        let is_of = |domain: &str| host == domain || host.ends_with(&format!(".{domain}"));
        if is_of("discord.com") || is_of("discordapp.com") {
            return json!({"content": self.text, "allowed_mentions": {"parse": []}});
        }
        if is_of("slack.com") || is_of("googleapis.com") {
            return json!({"text": self.text});
        }
        let mut body = json!({
            "title": self.title,
            "text": self.text,
            // As Gotify calls it.
            "message": self.text,
            "machine": self.machine,
            "problems": self.problems,
            "solved": self.solved,
        });
        // Only for Gotify's endpoint: other services have a `priority` with another range.
        if to.path().trim_end_matches('/').ends_with("/message") {
            body["priority"] = GOTIFY_PRIORITY.into();
        }
        body
    }
}

/// A name without what chats take for a mention, a link or a letter's shape.
fn plain(name: &str) -> String {
    let is_plain = |c: char| !c.is_control() && !"<>&@*`[]|".contains(c);
    name.chars().filter(|c| is_plain(*c)).take(100).collect()
}

/// The problem in a few words.
fn title(problem: &Problem) -> String {
    match problem {
        Problem::Lacks { capability } => format!(
            "instances cannot run, {} is missing",
            capability_name(*capability)
        ),
        Problem::DiskAlmostFull { folder, .. } => format!("the disk with {} is almost full", plain(folder)),
        Problem::DiskFilling { folder, .. } => format!("the disk with {} fills up", plain(folder)),
        Problem::ArrayDegraded { array, .. } => format!("{} lacks a disk", plain(array)),
        Problem::FilesystemDamaged { device } => format!("the file system on {} is damaged", plain(device)),
        Problem::StorageLost { storage } => format!("the storage {} is lost", plain(storage)),
        Problem::MemoryPressure { .. } => "memory is short".to_owned(),
        Problem::ClockUnset => "nothing sets the clock".to_owned(),
        Problem::RestartPending => "a restart is due".to_owned(),
        Problem::InstanceFailed { name, .. } => format!("{} has failed", plain(name)),
        Problem::BackupsLate { .. } => "backups do not come about".to_owned(),
        Problem::BackupsStay { .. } => "old backups cannot be removed".to_owned(),
        Problem::BackupsDamaged { .. } => "the backup repository is damaged".to_owned(),
        Problem::BackupSettingsUnreadable { .. } => "the backup settings are unreadable".to_owned(),
        Problem::StateFileDamaged { .. } => "a state file is damaged".to_owned(),
        Problem::LedgerDamaged { .. } => "the ledger is damaged".to_owned(),
        Problem::AgentErrors { .. } => "the agent has met errors".to_owned(),
        Problem::MachineSilent { machine } => format!("{} does not answer", plain(machine)),
        Problem::ReplicationFailing { host, .. } => format!("replication to {} is failing", plain(host)),
        Problem::ReplicationLate { host, .. } => format!("replication to {} is late", plain(host)),
        Problem::HaUnavailable { .. } => "high availability is not working".to_owned(),
        Problem::Unknown => "something needs attention".to_owned(),
    }
}

/// The problem with its numbers, and what to do.
fn sentence(problem: &Problem) -> String {
    let head = match problem {
        // It begins with a name, which stays as it is.
        Problem::InstanceFailed { .. } | Problem::MachineSilent { .. } => title(problem),
        _ => capitalized(&title(problem)),
    };
    let more = match problem {
        Problem::Lacks { .. } => "`host-runner doctor` on the machine says how to mend it.".to_owned(),
        Problem::DiskAlmostFull { free_gib, .. } => {
            format!("{free_gib} GiB are free. Delete what is not needed, or make it larger.")
        }
        Problem::DiskFilling {
            free_gib, full_on, ..
        } => format!(
            "{free_gib} GiB are free. If it goes on like this, it will be full on {}.",
            full_on.0.strftime("%-d %B %Y")
        ),
        Problem::ArrayDegraded { rebuilding: true, .. } => {
            "It is being rebuilt. Until that is done, another failure may lose data.".to_owned()
        }
        Problem::ArrayDegraded { .. } => "Replace it: the next failure may lose data.".to_owned(),
        Problem::FilesystemDamaged { .. } => "Copy what matters, and check it with fsck.".to_owned(),
        Problem::StorageLost { .. } => "Its instances wait for it. See whether it is mounted.".to_owned(),
        Problem::MemoryPressure { stalled_percent } => {
            format!("Programs wait for it {stalled_percent} % of the time. Stop an instance, or move one.")
        }
        Problem::ClockUnset => "Switch a time server on: timedatectl set-ntp true.".to_owned(),
        Problem::RestartPending => "An update takes effect with it.".to_owned(),
        Problem::InstanceFailed { .. } => "The window shows why.".to_owned(),
        Problem::BackupsLate { folder, instances } => {
            format!(
                "{instances} of its instances have had none in {} for long. The window shows why.",
                plain(folder)
            )
        }
        Problem::BackupsStay { folder } => {
            format!("They take room in {}. The window shows why.", plain(folder))
        }
        Problem::BackupsDamaged { folder, backups: 0 } => format!(
            "Check the disk behind {}. The window shows restic's reason and the state of the repair.",
            plain(folder)
        ),
        Problem::BackupsDamaged { folder, backups } => format!(
            "{backups} of the backups in {} cannot be restored. Check that disk, then remove them in the window: old backups are not pruned until then.",
            plain(folder)
        ),
        Problem::BackupSettingsUnreadable { file } => {
            format!("No backups are made. The window shows how to recover {}.", plain(file))
        }
        Problem::StateFileDamaged { file } => format!(
            "The agent runs without it and kept it as {}. Set up again what it held, then delete that file.",
            plain(file)
        ),
        Problem::LedgerDamaged { instances } => {
            format!(
                "{instances} of its instances cannot be read, and are left alone. The agent's log says more."
            )
        }
        Problem::AgentErrors { errors } => format!("{errors} within the last day. Its log says more."),
        Problem::MachineSilent { .. } => {
            "See whether it is on, and whether its network is. Instances that the pool guards start elsewhere by themselves.".to_owned()
        }
        Problem::ReplicationFailing { instances, reason, .. } => {
            format!("Affected: {}. Last error: {}.", list_names(instances), plain(reason))
        }
        Problem::ReplicationLate { instances, .. } => {
            format!("Affected: {}. Check the network, or choose a longer interval.", list_names(instances))
        }
        Problem::HaUnavailable { cause, instances } => {
            format!("If this host fails, nothing restarts {}: {}.", list_names(instances), describe_obstacle(*cause))
        }
        Problem::Unknown => String::new(),
    };
    format!("{head}. {more}")
}

/// The first few of some instances' names.
fn list_names(names: &[String]) -> String {
    const SHOWN: usize = 5;
    let shown: Vec<String> = names.iter().take(SHOWN).map(|name| plain(name)).collect();
    match names.len().saturating_sub(SHOWN) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

fn describe_obstacle(obstacle: HaObstacle) -> &'static str {
    match obstacle {
        HaObstacle::NotEnabled => "HA is not enabled for the pool, which takes three linked hosts",
        HaObstacle::NoQuorum => "the pool has no quorum",
        HaObstacle::ReplicaCannotStart => {
            "the replica's host lacks the memory or another resource to start it"
        }
        HaObstacle::Unknown => "the cause is unknown",
    }
}

fn capability_name(capability: CapabilityName) -> &'static str {
    match capability {
        CapabilityName::Qemu => "QEMU",
        CapabilityName::StateFolder => "the state folder",
        CapabilityName::RuntimeFolder => "the runtime folder",
        _ => "something",
    }
}

fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(name: &str) -> Problem {
        Problem::InstanceFailed {
            id: uuid::Uuid::nil(),
            name: name.to_owned(),
        }
    }

    #[test]
    fn a_message_names_the_machine_the_cause_and_what_to_do() {
        let filling = Problem::DiskFilling {
            folder: "/".to_owned(),
            free_gib: 3,
            full_on: api::Timestamp::from_unix_ms(1_798_113_600_000).unwrap(),
        };
        let message = Message::of("atlas", &[filling], &[failed("shop-1")]);
        assert_eq!(message.title, "atlas: the disk with / fills up");
        assert_eq!(
            message.text,
            "atlas: the disk with / fills up\n\
             The disk with / fills up. 3 GiB are free. If it goes on like this, it will be full on 24 December 2026.\n\
             Solved: shop-1 has failed."
        );
    }

    #[test]
    fn names_cannot_call_anybody_or_lead_anywhere() {
        let message = Message::of("<!channel>@here", &[failed("[x](http://x)")], &[]);
        assert!(!message.text.contains(['<', '@', '[', '>']), "{}", message.text);
    }

    #[test]
    fn only_gotify_gets_a_priority() {
        let priority = |to: &str| {
            Message::test("atlas")
                .body(&Url::parse(to).unwrap())
                .get("priority")
                .cloned()
        };
        assert_eq!(priority("http://gotify.lan/message?token=A1"), Some(json!(8)));
        assert_eq!(
            priority("https://example.org/gotify/message?token=A1"),
            Some(json!(8))
        );
        assert_eq!(priority("https://ntfy.sh/alerts"), None);
    }

    #[test]
    fn each_service_gets_the_members_that_it_takes() {
        let message = Message::test("atlas");
        let members = |to: &str| {
            let body = message.body(&Url::parse(to).unwrap());
            body.as_object().unwrap().keys().cloned().collect::<Vec<_>>()
        };
        assert_eq!(members("https://hooks.slack.com/services/x"), ["text"]);
        assert_eq!(members("https://chat.googleapis.com/v1/spaces/x"), ["text"]);
        assert_eq!(
            members("https://discord.com/api/webhooks/x"),
            ["allowed_mentions", "content"]
        );
        assert!(members("https://notslack.com/").contains(&"problems".to_owned()));
    }
}
