//! Renders notification text and the generic webhook payload. Messages contain only names, numbers and fixed text, never
//! guest output.

use api::{CapabilityName, HaObstacle, Incident, IncidentNotification, Problem};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::incident_text::{headline, summary_lines};
use super::names::{list_names, sanitize};

/// Maximum number of new problems, and of resolved ones, listed in a message. Some chat services reject long
/// messages.
const LINES_MAX: usize = 10;

/// A rendered notification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NotificationMessage {
    pub(super) title: String,
    pub(super) text: String,
    /// This and the following fields are the structured data in generic webhook payloads.
    host: String,
    problems: Vec<Problem>,
    resolved: Vec<Problem>,
    incident: Option<Box<Incident>>,
}

impl NotificationMessage {
    /// Renders a message about new and resolved problems.
    pub(super) fn new(host: &str, raised: &[Problem], resolved: &[Problem]) -> Self {
        let host = sanitize(host);
        let title = match (raised, resolved) {
            ([], _) => format!("{host}: resolved"),
            ([problem], _) => format!("{host}: {}", summary(problem)),
            (several, _) => format!("{host}: {} problems need attention", several.len()),
        };
        let mut lines: Vec<String> = raised.iter().take(LINES_MAX).map(describe_problem).collect();
        if raised.len() > LINES_MAX {
            lines.push(format!("And {} more.", raised.len() - LINES_MAX));
        }
        lines.extend(
            resolved
                .iter()
                .take(LINES_MAX)
                .map(|problem| format!("Resolved: {}.", self::summary(problem))),
        );
        Self {
            text: format!("{title}\n{}", lines.join("\n")),
            title,
            host,
            problems: raised.to_vec(),
            resolved: resolved.to_vec(),
            incident: None,
        }
    }

    /// Renders an incident's summary, or its resolution if the summary has been sent.
    pub(super) fn incident(host: &str, incident: &Incident) -> Self {
        let is_summary = incident.notification == IncidentNotification::Pending;
        let (title, lines) = if is_summary {
            (headline(incident), summary_lines(incident, LINES_MAX))
        } else {
            let line = format!("Incident {}: nothing is left to do.", incident.number);
            (format!("Resolved: {}", headline(incident)), vec![line])
        };
        // Webhooks that predate incidents know a host failure as this problem.
        let problem_if = |condition: bool| {
            let machine = incident.host.name.clone();
            Vec::from_iter(condition.then_some(Problem::MachineSilent { machine }))
        };
        Self {
            text: format!("{title}\n{}", lines.join("\n")),
            title,
            host: sanitize(host),
            problems: problem_if(is_summary),
            resolved: problem_if(!incident.is_open()),
            // Some services limit the size of a payload.
            incident: Some(Box::new(Incident {
                timeline: Vec::new(),
                ..incident.clone()
            })),
        }
    }

    /// Renders the failure of `peer` in a pool without HA.
    pub(super) fn host_failed(host: &str, peer: &str) -> Self {
        let title = format!("{} is unreachable", sanitize(peer));
        let line = "Check its power and network connection. The pool has no HA, so no other host starts its instances.";
        Self {
            problems: vec![Problem::MachineSilent {
                machine: peer.to_owned(),
            }],
            ..Self::plain(host, title, line)
        }
    }

    pub(super) fn host_returned(host: &str, peer: &str) -> Self {
        let title = format!("Resolved: {} is reachable again", sanitize(peer));
        Self {
            resolved: vec![Problem::MachineSilent {
                machine: peer.to_owned(),
            }],
            ..Self::plain(host, title, "Check that its instances are running.")
        }
    }

    /// Renders the changes that users have made through `host`, of which `unlisted` are only counted.
    pub(super) fn changes(host: &str, listed: &[&str], unlisted: usize) -> Self {
        let mut lines: Vec<String> = listed.iter().take(LINES_MAX).map(ToString::to_string).collect();
        let more = unlisted + listed.len().saturating_sub(LINES_MAX);
        if more > 0 {
            lines.push(format!("And {more} more."));
        }
        lines.push(
            "If you did not expect this, read the host's audit log and end that user's access.".to_owned(),
        );

        let title = format!(
            "{}: the pool's backups or notifications were changed",
            sanitize(host)
        );
        Self::plain(host, title, &lines.join("\n"))
    }

    /// Renders the test notification.
    pub(super) fn test(host: &str) -> Self {
        let title = format!("{}: test notification", sanitize(host));
        Self::plain(
            host,
            title,
            "This is a test. Millpond sends a notification here when this host needs attention.",
        )
    }

    fn plain(host: &str, title: String, body: &str) -> Self {
        Self {
            text: format!("{title}\n{body}"),
            title,
            host: sanitize(host),
            problems: Vec::new(),
            resolved: Vec::new(),
            incident: None,
        }
    }

    /// Returns the JSON payload for a webhook whose service has no format of its own.
    pub(super) fn to_generic_payload(&self) -> Value {
        let mut body = json!({
            "title": self.title,
            "text": self.text,
            // Gotify's name for the text.
            "message": self.text,
            "machine": self.host,
            "problems": self.problems,
            "solved": self.resolved,
        });
        if let Some(incident) = &self.incident {
            body["incident"] = json!(incident);
        }
        body
    }
}

/// Returns a short summary of a problem.
fn summary(problem: &Problem) -> String {
    match problem {
        Problem::Lacks { capability } => format!(
            "instances cannot run because {} is missing",
            capability_name(*capability)
        ),
        Problem::DiskAlmostFull { folder, .. } => {
            format!("the disk containing {} is almost full", sanitize(folder))
        }
        Problem::DiskFilling { folder, .. } => {
            format!("the disk containing {} is filling up", sanitize(folder))
        }
        Problem::ArrayDegraded { array, .. } => format!("array {} is degraded", sanitize(array)),
        Problem::FilesystemDamaged { device } => {
            format!("the file system on {} is damaged", sanitize(device))
        }
        Problem::StorageLost { storage } => format!("storage {} is unavailable", sanitize(storage)),
        Problem::CephUnhealthy {
            storage, is_error, ..
        } => {
            let severity = if *is_error { "an error" } else { "a warning" };
            format!(
                "the Ceph cluster of storage {} reports {severity}",
                sanitize(storage)
            )
        }
        Problem::MemoryShortage { name, .. } => format!("instance {} is short of memory", sanitize(name)),
        Problem::MemoryPressure { .. } => "memory pressure is high".to_owned(),
        Problem::MemoryOvercommitted { .. } => "other programs use memory that instances need".to_owned(),
        Problem::DiskFailing { label, .. } => format!("disk {} is failing", sanitize(label)),
        Problem::StorageFailover { host, .. } => format!("a storage of {} has failed", sanitize(host)),
        Problem::InstanceIoErrors { name, .. } => format!("instance {} has I/O errors", sanitize(name)),
        Problem::ImagesNotCopied { .. } => "some images are on this host alone".to_owned(),
        Problem::InterfaceHung { interface } => format!("network interface {} has hung", sanitize(interface)),
        Problem::ClusterLinkDown { interface, .. } => format!("the link on {} is down", sanitize(interface)),
        Problem::WatchdogUnavailable { .. } => "the watchdog cannot be armed".to_owned(),
        Problem::ClockUnset => "the clock is not synchronized".to_owned(),
        Problem::ClockSkew { .. } => "the clock differs from the other hosts' clocks".to_owned(),
        Problem::ClockJumped { .. } => "the clock has jumped forward".to_owned(),
        Problem::RestartPending => "a reboot is required".to_owned(),
        Problem::UpsOnBattery { ups } => format!("UPS {} is on battery", sanitize(ups)),
        Problem::CertificateNotRenewed { name } => {
            format!("The certificate of {} needs renewal", sanitize(name))
        }
        Problem::UpsUnreachable { ups } => format!("UPS {} cannot be read", sanitize(ups)),
        Problem::UpsShutdown { ups } => format!("UPS {} is about to cut the power", sanitize(ups)),
        Problem::InstanceFailed { name, .. } => format!("{} has failed", sanitize(name)),
        Problem::RestoreStalled { name, .. } => format!("the restore of {} is stalled", sanitize(name)),
        Problem::RehearsalExpiring { name, .. } => format!("{} is about to expire", sanitize(name)),
        Problem::ShutdownOverdue { name, .. } => format!("instance {} did not shut down", sanitize(name)),
        Problem::PowerCut { name, .. } => format!("instance {} lost its power", sanitize(name)),
        Problem::NamesUnavailable { .. } => "this host cannot serve the pool's names".to_owned(),
        Problem::AppFailing { name, .. } => format!("the app {} is not working", sanitize(name)),
        Problem::AppUpdateFailed { name, .. } => format!("the scheduled update of {} failed", sanitize(name)),
        Problem::DuplicateAddress { address, .. } => format!("instances share the address {address}"),
        Problem::BackupsLate { .. } => "backups are overdue".to_owned(),
        Problem::InstancesNotBackedUp { .. } => "instances are not backed up".to_owned(),
        Problem::InstancesLost { .. } => "the pool has lost instances".to_owned(),
        Problem::BackupsNeedEarlierKey { .. } => "backups still need the earlier recovery key".to_owned(),
        Problem::BackupsStay { .. } => "old backups cannot be pruned".to_owned(),
        Problem::OffsiteCopyFailing { job, .. } => {
            format!("the off-site copy of {} is failing", sanitize(job))
        }
        Problem::OffsiteCopyLate { job, .. } => format!("the off-site copy of {} is late", sanitize(job)),
        Problem::BackupLockFailing {
            target,
            is_tampered: true,
        } => format!("backups on {} were tampered with", sanitize(target)),
        Problem::BackupLockFailing { target, .. } => {
            format!("backups on {} are not being locked", sanitize(target))
        }
        Problem::BackupsDamaged { .. } => "the backup repository is damaged".to_owned(),
        Problem::BackupSettingsUnreadable { .. } => "the backup settings are unreadable".to_owned(),
        Problem::RestoreTestFailed { name, .. } => {
            format!("the restore test of {} has failed", sanitize(name))
        }
        Problem::RestoreTestsOverdue { .. } => "restore tests are overdue".to_owned(),
        Problem::StateFileDamaged { .. } => "a state file is damaged".to_owned(),
        Problem::LedgerDamaged { .. } => "the instance database is damaged".to_owned(),
        Problem::RevocationUnconfirmed { .. } => "a revocation is not confirmed".to_owned(),
        Problem::ChangesOverruled { .. } => "confirmed changes are not in effect".to_owned(),
        Problem::DuplicateNames { object, .. } => {
            format!("several {} have the same name", plural_of(*object))
        }
        Problem::DefaultsChanged { .. } => "the upgrade has changed defaults".to_owned(),
        Problem::AgentErrors { .. } => "the agent has logged errors".to_owned(),
        Problem::MachineSilent { machine: host } => format!("{} is unreachable", sanitize(host)),
        Problem::ReplicationFailing { host, .. } => format!("replication to {} is failing", sanitize(host)),
        Problem::ReplicationLate { host, .. } => format!("replication to {} is late", sanitize(host)),
        Problem::HaUnavailable { .. } => "high availability is not working".to_owned(),
        Problem::HaVotersMissing { .. } => "high availability has too few voting hosts".to_owned(),
        Problem::HaVoterFailing { .. } => "this voting host does not vote".to_owned(),
        Problem::WitnessUnavailable { .. } => "the witness container is unavailable".to_owned(),
        Problem::Unknown => "something needs attention".to_owned(),
    }
}

/// Returns the summary followed by the details and the remedy.
pub fn describe_problem(problem: &Problem) -> String {
    let heading = match problem {
        // These summaries start with a name, which must not be capitalized.
        Problem::InstanceFailed { .. } | Problem::MachineSilent { .. } => summary(problem),
        _ => capitalize(&summary(problem)),
    };
    format!("{heading}. {}", details(problem))
}

#[expect(clippy::too_many_lines, reason = "one arm per kind of problem")]
fn details(problem: &Problem) -> String {
    match problem {
        Problem::Lacks { .. } => "Run `millpondctl doctor` on the host to see how to fix this.".to_owned(),
        Problem::DiskAlmostFull { free_gib, .. } => {
            format!("{free_gib} GiB free. Delete unneeded data or enlarge the disk.")
        }
        Problem::DiskFilling {
            free_gib, full_on, ..
        } => format!(
            "{free_gib} GiB free. At the current rate, it will be full on {}.",
            full_on.0.strftime("%-d %B %Y")
        ),
        Problem::ArrayDegraded { rebuilding: true, .. } => {
            "It is being rebuilt. Until that finishes, another disk failure may cause data loss.".to_owned()
        }
        Problem::ArrayDegraded { .. } => "Replace the failed disk: another failure may cause data loss.".to_owned(),
        Problem::FilesystemDamaged { .. } => "Back up important data, then check the file system with fsck.".to_owned(),
        Problem::StorageLost { .. } => "Instances with disks on it are waiting for it. Check that it is mounted. If it is gone for good, start their replicas, or else restore their backups.".to_owned(),
        Problem::CephUnhealthy { checks, .. } => {
            format!("{}. Run `ceph health detail` on a Ceph node.", sanitize(&checks.join("; ")))
        }
        Problem::MemoryShortage { .. } => "The host cannot lend it more. Migrate it, or raise its guaranteed memory.".to_owned(),
        Problem::MemoryOvercommitted { others_gib } => {
            format!("They use {others_gib} GiB. Stop some, or migrate an instance, before the kernel kills a guest.")
        }
        Problem::DiskFailing { disk, findings, instances, unprotected, .. } => {
            sanitize(&describe_failing_disk(disk, findings, instances, unprotected))
        }
        Problem::StorageFailover { name, .. } => {
            format!("{} has failed over to this host. Replace the disk, and check the other instances on it.", sanitize(name))
        }
        Problem::InstanceIoErrors { storages, .. } => {
            format!("Check the storage {}, then restart the instance and check its file systems.", sanitize(&storages.join(", ")))
        }
        Problem::ImagesNotCopied { images } => format!(
            "They would be lost with it: {}. `millpondctl image download NAME --on HOST` copies one, or says why it cannot.",
            list_names(images)
        ),
        Problem::InterfaceHung { .. } => "Update the firmware and the kernel, or use another network adapter.".to_owned(),
        Problem::ClusterLinkDown { hosts, .. } => format!("Another link still reaches {}. Check the cable and the switch.", list_names(hosts)),
        Problem::WatchdogUnavailable { reason } => {
            format!("A stalled host might not stop its HA-protected instances: {}.", sanitize(reason))
        }
        Problem::MemoryPressure { stalled_percent } => {
            format!("Processes are stalled on memory {stalled_percent}% of the time. Stop or migrate an instance.")
        }
        Problem::ClockUnset | Problem::ClockSkew { .. } => "Enable time synchronization: timedatectl set-ntp true.".to_owned(),
        Problem::ClockJumped { .. } => "Check it with timedatectl. Tokens and end dates follow the new time after 24 hours.".to_owned(),
        Problem::RestartPending => "Reboot the host to apply an installed update.".to_owned(),
        Problem::UpsOnBattery { .. } => "The host shuts down when the battery is low.".to_owned(),
        Problem::CertificateNotRenewed { .. } => "`millpondctl certificate list` shows its end date and the cause.".to_owned(),
        Problem::UpsUnreachable { .. } => "A power failure would go unnoticed. Check the NUT server.".to_owned(),
        Problem::UpsShutdown { .. } => {
            "The host is shutting down. Its instances start again when it boots.".to_owned()
        }
        Problem::InstanceFailed { .. } => "Millpond shows the cause.".to_owned(),
        Problem::RestoreStalled { .. } => "Its backup cannot be read, so the guest is paused when it needs data. Check the backup's target.".to_owned(),
        Problem::RehearsalExpiring { expires_at, .. } => format!("Its copies are discarded at {:.0}. To keep them, extend the rehearsal.", expires_at.0),
        Problem::ShutdownOverdue { .. } => "Its guest is still on. Shut it down from inside, or power it off.".to_owned(),
        Problem::PowerCut { .. } => "Its guest was still on when the host went down, so unsaved data may be missing.".to_owned(),
        Problem::NamesUnavailable { reason } => format!("Cause: {}.", sanitize(reason)),
        Problem::AppFailing { faults, .. } => {
            let faults: Vec<_> = faults.iter().map(ToString::to_string).collect();
            format!("Found: {}. Its Containers tab has the logs.", list_names(&faults))
        }
        Problem::AppUpdateFailed { was_rolled_back: true, .. } => {
            "The app was rolled back. Its Containers tab shows the cause, and where its writes during the update are kept.".to_owned()
        }
        Problem::AppUpdateFailed { .. } => "The app's Containers tab shows the cause.".to_owned(),
        Problem::DuplicateAddress { instances, .. } => {
            format!("Affected: {}. Stop and start all but the first to give them new addresses.", list_names(instances))
        }
        Problem::BackupsLate { folder, instances } => {
            format!(
                "{instances} of this host's instances have no recent backup in {}. Millpond shows the cause.",
                sanitize(folder)
            )
        }
        Problem::InstancesNotBackedUp { instances } => {
            format!("Affected: {}. This host cannot use their job's target. Migrate them, or change the target.", list_names(instances))
        }
        Problem::InstancesLost { instances } => format!("Restore or give up {}; see `millpondctl lost-instance list`.", list_names(instances)),
        Problem::BackupsNeedEarlierKey { folder } => {
            format!("Keep that key, and make {} writable again. It then gets the new key.", sanitize(folder))
        }
        Problem::BackupsStay { folder } => {
            format!("They are using up space in {}. Millpond shows the cause.", sanitize(folder))
        }
        Problem::OffsiteCopyFailing { target, .. } => {
            format!("The copy in {} is not being updated. Millpond shows the cause.", sanitize(target))
        }
        Problem::BackupLockFailing { is_tampered: true, .. } => {
            "Files were deleted or overwritten. Assume an attack, and open the Backups page before their locks end.".to_owned()
        }
        Problem::BackupLockFailing { .. } => {
            "An intruder could delete the newest backups there. The Backups page shows the cause.".to_owned()
        }
        Problem::OffsiteCopyLate { target, .. } => format!(
            "Backups have been waiting for more than a day to be copied to {}. Check the connection and the bandwidth limit.",
            sanitize(target)
        ),
        Problem::BackupsDamaged { folder, backups: 0 } => format!(
            "Check the disk behind {}. Millpond shows restic's error and the repair status.",
            sanitize(folder)
        ),
        Problem::BackupsDamaged { folder, backups } => format!(
            "{backups} of the backups in {} cannot be restored. Check that disk, then remove them on the Backups page: old backups are not pruned until then.",
            sanitize(folder)
        ),
        Problem::BackupSettingsUnreadable { file } => {
            format!("Backups are suspended. Millpond shows how to recover {}.", sanitize(file))
        }
        Problem::RestoreTestFailed { .. } => {
            "Its newest backup may be unusable. The instance's Backups tab shows the cause.".to_owned()
        }
        Problem::RestoreTestsOverdue { instances } => {
            format!("Affected: {}. The Backups page shows the cause.", list_names(instances))
        }
        Problem::StateFileDamaged { file } => format!(
            "The agent renamed it to {} and is running without it. Reconfigure the settings it contained, then delete that file.",
            sanitize(file)
        ),
        Problem::LedgerDamaged { instances } => {
            format!(
                "{instances} of this host's instances cannot be read and are left untouched. See the agent's log for details."
            )
        }
        Problem::RevocationUnconfirmed { hosts, cause } => format!("{}: {}.", list_names(hosts), cause.explanation()),
        Problem::ChangesOverruled { changes } => format!("Changes that were made through another host at the same time have overruled these: {}. Check the settings, then run `millpondctl pool dismiss-overruled`.", list_names(&changes.iter().map(ToString::to_string).collect::<Vec<_>>())),
        Problem::DuplicateNames { names, .. } => format!("Given more than once: {}. Rename or delete all but one; commands accept an ID instead of the name.", list_names(names)),
        Problem::DefaultsChanged { changes } => super::upgrade_text::describe(changes),
        Problem::AgentErrors { errors } => format!("{errors} in the last 24 hours. See the agent's log for details."),
        Problem::MachineSilent { .. } => {
            "Check its power and network connection. While the pool has quorum, its HA-protected instances restart on other hosts.".to_owned()
        }
        Problem::ReplicationFailing { instances, reason, .. } => {
            format!("Affected: {}. Last error: {}.", list_names(instances), sanitize(reason))
        }
        Problem::ReplicationLate { instances, .. } => {
            format!("Affected: {}. Check the network, or choose a longer interval.", list_names(instances))
        }
        Problem::HaUnavailable { cause, instances } => {
            format!("If this host fails, HA cannot restart {}: {}.", list_names(instances), describe_obstacle(*cause))
        }
        Problem::HaVotersMissing { voters } => format!("It has {voters} of 3, so the failure of one ends the quorum. Add hosts to the pool."),
        Problem::HaVoterFailing { reason } | Problem::WitnessUnavailable { reason } => format!("The pool may not survive a host failure. Cause: {}.", sanitize(reason)),
        Problem::Unknown => String::new(),
    }
}

fn describe_obstacle(obstacle: HaObstacle) -> &'static str {
    match obstacle {
        HaObstacle::NotEnabled => {
            "HA is not enabled for the pool, which requires three hosts on the cluster network"
        }
        HaObstacle::NoQuorum => "the pool has no quorum",
        HaObstacle::ReplicaCannotStart => {
            "the replica's host lacks the memory or another resource to start it"
        }
        HaObstacle::ReplicaHostDown => "the replica's host is unreachable",
        HaObstacle::QuorumAtRisk => "too few hosts would remain for a failover",
        HaObstacle::Unknown => "the cause is unknown",
    }
}

fn capability_name(capability: CapabilityName) -> &'static str {
    match capability {
        CapabilityName::Qemu => "QEMU",
        CapabilityName::StateFolder => "the state directory",
        CapabilityName::RuntimeFolder => "the runtime directory",
        _ => "a prerequisite",
    }
}

fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(letters).collect()
}

fn describe_failing_disk(
    disk: &str,
    findings: &[api::DiskFinding],
    instances: &[String],
    unprotected: &[String],
) -> String {
    let findings: Vec<String> = findings.iter().map(ToString::to_string).collect();
    let mut sentences = vec![format!("Disk {disk}: {}.", findings.join("; "))];

    // The most urgent comes first, because a long text is cut.
    if !unprotected.is_empty() {
        sentences.push(format!("No other copy exists of {}.", unprotected.join(", ")));
    }
    if !instances.is_empty() {
        sentences.push(format!("It holds {}.", instances.join(", ")));
    }

    sentences.push("Evacuate and replace it on the host's Disks tab.".to_owned());
    sentences.join(" ")
}

fn plural_of(object: api::NamedObject) -> &'static str {
    match object {
        api::NamedObject::Instance => "instances",
        api::NamedObject::User => "users",
        api::NamedObject::Service => "services",
        api::NamedObject::BackupJob => "backup jobs",
        api::NamedObject::BackupTarget => "backup targets",
        api::NamedObject::Unknown => "objects",
    }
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
    fn message_names_host_cause_and_remedy() {
        let filling = Problem::DiskFilling {
            folder: "/".to_owned(),
            free_gib: 3,
            full_on: api::Timestamp::from_unix_ms(1_798_113_600_000).unwrap(),
        };
        let message = NotificationMessage::new("atlas", &[filling], &[failed("shop-1")]);
        assert_eq!(message.title, "atlas: the disk containing / is filling up");
        assert_eq!(
            message.text,
            "atlas: the disk containing / is filling up\n\
             The disk containing / is filling up. 3 GiB free. At the current rate, it will be full on 24 December 2026.\n\
             Resolved: shop-1 has failed."
        );
    }

    #[test]
    fn names_cannot_inject_mentions_or_links() {
        let message = NotificationMessage::new("<!channel>@here", &[failed("[x](http://x)")], &[]);
        assert!(!message.text.contains(['<', '@', '[', '>']), "{}", message.text);
    }

    #[test]
    fn names_of_overruled_changes_stay_text() {
        let changes = vec![api::OverruledChange {
            object: api::ChangedObject::Template,
            name: "<b>@here</b>\n[x](y)\u{1b}`z`".to_owned(),
            field: "title".to_owned(),
            host: uuid::Uuid::nil(),
            changed_at: api::Timestamp::default(),
        }];

        let text = describe_problem(&Problem::ChangesOverruled { changes });
        assert!(text.contains("template bhere/bx(y)z (title)"), "{text}");
    }
}
