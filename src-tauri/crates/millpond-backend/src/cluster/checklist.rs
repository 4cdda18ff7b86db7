//! The checklist "Protect this pool": what the pool lacks to survive a failure, according to the recovery report.
//!
//! Only what no host can observe is stored, in pool records: that a user has hidden the list, which recovery keys someone
//! has saved, and that the self-test has passed. So a completed list returns when one of its steps no longer holds.

use std::collections::{BTreeMap, BTreeSet};

use api::client::RequestContext;
use api::{CheckOutcome, PoolRecord, SelfTest, TaskState};
use futures::future::join_all;
use serde::de::DeserializeOwned;

use crate::app::App;
use crate::cluster::pool_sync::managed_hosts;
use crate::contract::{
    BackupObstacle, ChecklistItem, ChecklistObstacle, ChecklistState, ChecklistStep, KeyGap,
};
use crate::error::AppError;
use crate::recovery::{self, ObservedHost, SAVED_KEYS_RECORD};

const ENDED_RECORD: &str = "shared/checklist/ended";
const TESTED_HOSTS_RECORD: &str = "shared/checklist/tested-hosts";

#[derive(Debug, Default)]
struct PoolFacts {
    networked_hosts: usize,
    has_witness_container: bool,
    has_backups: bool,
    has_unconfirmed_key: bool,
    /// The number of instances that get no backups which would outlive their host, by cause.
    unsaved_instances: BTreeMap<BackupObstacle, u32>,
    /// Whether each host can deliver notifications. Empty if there is no target.
    deliveries: Vec<bool>,
    /// The number of hosts in the largest self-test that has passed.
    tested_hosts: usize,
}

/// Returns the checklist, which is empty while it is done or dismissed.
pub(crate) async fn get(app: &App, context: &RequestContext) -> Result<Vec<ChecklistItem>, AppError> {
    let has_ended: bool = read_record(app, ENDED_RECORD).await?;
    if has_ended || managed_hosts(app).is_empty() {
        return Ok(Vec::new());
    }

    let items = evaluate(&gather_facts(app, context).await?);
    let is_done = items.iter().all(|item| item.state == ChecklistState::Done);
    Ok(if is_done { Vec::new() } else { items })
}

pub(crate) async fn set_dismissed(app: &App, is_dismissed: bool) -> Result<(), AppError> {
    app.history()
        .edit_shared_record(ENDED_RECORD, &is_dismissed)
        .await?;
    Ok(())
}

/// Records that the user has the private halves of the current recovery keys. A new key needs a new confirmation.
pub(crate) async fn confirm_recovery_key(app: &App, context: &RequestContext) -> Result<(), AppError> {
    let hosts = recovery::observe(app, context).await;
    let keys: BTreeSet<String> = hosts
        .iter()
        .flat_map(ObservedHost::recovery_keys)
        .cloned()
        .collect();
    app.history().edit_shared_record(SAVED_KEYS_RECORD, &keys).await?;
    Ok(())
}

fn evaluate(facts: &PoolFacts) -> Vec<ChecklistItem> {
    let item = |step, is_possible: bool, is_done: bool| ChecklistItem {
        step,
        state: match (is_possible, is_done) {
            (false, _) => ChecklistState::Waiting,
            (true, false) => ChecklistState::Open,
            (true, true) => ChecklistState::Done,
        },
        obstacles: Vec::new(),
    };

    let hosts = facts.networked_hosts;
    let votes = hosts + usize::from(facts.has_witness_container);
    let has_backups = facts.has_backups;
    let unsaved = facts.unsaved_instances.iter().filter(|_| has_backups);
    let unsaved = unsaved.map(|(&cause, &instances)| ChecklistObstacle::Backups { cause, instances });

    // Each host sends its own alerts.
    let failing = facts
        .deliveries
        .iter()
        .filter(|can_deliver| !**can_deliver)
        .count();
    let undeliverable = (failing > 0).then(|| ChecklistObstacle::Undeliverable {
        hosts: failing.try_into().unwrap_or(u32::MAX),
    });

    // A test of fewer hosts has tried neither migration nor failover. Beyond three, hosts come and go.
    let is_tested = facts.tested_hosts >= hosts.clamp(1, 3);

    vec![
        item(ChecklistStep::SecondHost, true, hosts >= 2),
        item(ChecklistStep::ThirdHost, hosts >= 2, votes >= 3),
        ChecklistItem {
            obstacles: unsaved.collect(),
            ..item(
                ChecklistStep::Backups,
                true,
                has_backups && facts.unsaved_instances.is_empty(),
            )
        },
        item(
            ChecklistStep::RecoveryKey,
            has_backups,
            !facts.has_unconfirmed_key,
        ),
        ChecklistItem {
            obstacles: undeliverable.into_iter().collect(),
            ..item(
                ChecklistStep::Notifications,
                true,
                !facts.deliveries.is_empty() && failing == 0,
            )
        },
        item(ChecklistStep::SelfTest, true, is_tested),
    ]
}

async fn gather_facts(app: &App, context: &RequestContext) -> Result<PoolFacts, AppError> {
    let (hosts, tested_hosts) = tokio::join!(recovery::observe(app, context), tested_hosts(app, context));

    let is_networked = |host: &&ObservedHost| host.info.links.is_some() && host.info.door.is_none();
    let connected = hosts
        .iter()
        .filter(|host| host.is_connected && host.info.door.is_none());
    let mut facts = PoolFacts {
        networked_hosts: hosts.iter().filter(is_networked).count(),
        has_witness_container: hosts.iter().any(|host| host.info.joined_witness().is_some()),
        has_backups: hosts.iter().any(|host| host.recovery_keys().next().is_some()),
        has_unconfirmed_key: false,
        unsaved_instances: BTreeMap::new(),
        deliveries: connected
            .filter_map(|host| host.notifications()?.can_deliver)
            .collect(),
        tested_hosts: tested_hosts?,
    };

    let report = recovery::report_on(app, hosts).await?;
    facts.has_unconfirmed_key = report
        .iter()
        .any(|host| host.key_gap == Some(KeyGap::Unconfirmed));

    let instances = report.into_iter().flat_map(|host| host.instances);
    for obstacle in instances.filter_map(|instance| instance.backup_obstacle) {
        *facts.unsaved_instances.entry(obstacle).or_default() += 1;
    }
    Ok(facts)
}

/// Returns the size of the largest self-test that has passed. It is recorded, because the host that ran it may leave.
async fn tested_hosts(app: &App, context: &RequestContext) -> Result<usize, AppError> {
    let recorded: usize = read_record(app, TESTED_HOSTS_RECORD).await?;
    let reported = count_tested_hosts(app, context).await;

    if reported > recorded {
        app.history()
            .note_shared_record(TESTED_HOSTS_RECORD, &reported)
            .await?;
    }
    Ok(reported.max(recorded))
}

/// Each host knows only the latest test that it has run itself.
async fn count_tested_hosts(app: &App, context: &RequestContext) -> usize {
    let queries = managed_hosts(app).into_iter();
    let queries = queries.map(|host| app.call(host, async |agent| agent.self_tests(context).await));
    let tests = join_all(queries).await.into_iter().flatten().flatten();

    let has_passed = |test: &SelfTest| {
        let has_failure = test
            .checks
            .iter()
            .any(|check| check.outcome == CheckOutcome::Failed);
        test.state == TaskState::Succeeded && !has_failure
    };
    tests
        .filter(has_passed)
        .map(|test| test.hosts.len())
        .max()
        .unwrap_or(0)
}

async fn read_record<T: DeserializeOwned + Default>(app: &App, key: &str) -> Result<T, AppError> {
    let records = app.history().shared_records(key).await?;
    Ok(records.first().and_then(PoolRecord::parse).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protected_pool() -> PoolFacts {
        PoolFacts {
            networked_hosts: 4,
            has_witness_container: false,
            has_backups: true,
            has_unconfirmed_key: false,
            unsaved_instances: BTreeMap::new(),
            deliveries: vec![true; 4],
            tested_hosts: 3,
        }
    }

    fn steps_in(state: ChecklistState, facts: &PoolFacts) -> Vec<ChecklistStep> {
        let items = evaluate(facts).into_iter();
        items
            .filter(|item| item.state == state)
            .map(|item| item.step)
            .collect()
    }

    #[test]
    fn new_pool_has_done_nothing_and_offers_only_what_is_possible() {
        let facts = PoolFacts::default();

        assert_eq!(steps_in(ChecklistState::Done, &facts), []);
        assert_eq!(
            steps_in(ChecklistState::Waiting, &facts),
            [ChecklistStep::ThirdHost, ChecklistStep::RecoveryKey]
        );
    }

    #[test]
    fn each_gap_opens_its_own_step() {
        let open_after = |change: fn(&mut PoolFacts)| {
            let mut facts = protected_pool();
            change(&mut facts);
            steps_in(ChecklistState::Open, &facts)
        };

        assert_eq!(open_after(|_| {}), []);
        assert_eq!(
            open_after(|facts| facts.networked_hosts = 2),
            [ChecklistStep::ThirdHost]
        );
        assert_eq!(
            open_after(|facts| (facts.networked_hosts, facts.has_witness_container) = (2, true)),
            []
        );
        assert_eq!(
            open_after(|facts| facts.unsaved_instances = [(BackupObstacle::SameDisk, 1)].into()),
            [ChecklistStep::Backups]
        );
        assert_eq!(
            open_after(|facts| facts.has_unconfirmed_key = true),
            [ChecklistStep::RecoveryKey]
        );
        assert_eq!(
            open_after(|facts| facts.deliveries.clear()),
            [ChecklistStep::Notifications]
        );
        assert_eq!(
            open_after(|facts| facts.deliveries = vec![false; 4]),
            [ChecklistStep::Notifications]
        );
        assert_eq!(
            open_after(|facts| facts.tested_hosts = 1),
            [ChecklistStep::SelfTest]
        );
    }
}
