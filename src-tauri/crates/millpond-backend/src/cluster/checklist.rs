//! The checklist "Protect this pool": what a new pool still lacks to survive a failure.
//!
//! Only what no host can observe is stored, in pool records: that the list has ended, and which recovery keys someone has
//! saved. Later gaps are for the alerts and the recovery report, so a list that was completed does not return.

use std::collections::BTreeSet;

use api::client::RequestContext;
use api::{CheckOutcome, PoolRecord, SelfTest, TaskState};
use futures::future::join_all;
use serde::de::DeserializeOwned;

use crate::app::App;
use crate::cluster::pool_sync::managed_hosts;
use crate::contract::{ChecklistItem, ChecklistState, ChecklistStep, RecoveryOutcome};
use crate::error::AppError;
use crate::recovery;

const ENDED_RECORD: &str = "shared/checklist/ended";
const SAVED_KEYS_RECORD: &str = "shared/checklist/recovery-keys";

#[derive(Debug, Default)]
struct PoolFacts {
    networked_hosts: usize,
    /// The public keys with which backups are encrypted. Empty if no backups are set up.
    recovery_keys: BTreeSet<String>,
    saved_keys: BTreeSet<String>,
    /// Instances of which no backup would outlive their host.
    unsaved_instances: usize,
    has_notifications: bool,
    /// The number of hosts in the largest self-test that has passed.
    tested_hosts: usize,
}

/// Returns the checklist, which is empty once it is done or dismissed.
pub(crate) async fn get(app: &App, context: &RequestContext) -> Result<Vec<ChecklistItem>, AppError> {
    let has_ended: bool = read_record(app, ENDED_RECORD).await?;
    if has_ended || managed_hosts(app).is_empty() {
        return Ok(Vec::new());
    }

    let items = evaluate(&gather_facts(app, context).await?);
    if items.iter().any(|item| item.state != ChecklistState::Done) {
        return Ok(items);
    }

    set_dismissed(app, true).await?;
    Ok(Vec::new())
}

pub(crate) async fn set_dismissed(app: &App, is_dismissed: bool) -> Result<(), AppError> {
    app.history()
        .edit_shared_record(ENDED_RECORD, &is_dismissed)
        .await?;
    Ok(())
}

/// Records that the user has the private halves of the current recovery keys. A new key needs a new confirmation.
pub(crate) async fn confirm_recovery_key(app: &App, context: &RequestContext) -> Result<(), AppError> {
    let keys = recovery_keys(app, context).await;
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
        instances: 0,
    };

    let hosts = facts.networked_hosts;
    let has_backups = !facts.recovery_keys.is_empty();
    let unsaved = if has_backups { facts.unsaved_instances } else { 0 };
    let has_saved_keys = facts.recovery_keys.is_subset(&facts.saved_keys);

    // A test of fewer hosts has tried neither migration nor failover. Beyond three, hosts come and go.
    let is_tested = facts.tested_hosts >= hosts.clamp(1, 3);

    vec![
        item(ChecklistStep::SecondHost, true, hosts >= 2),
        item(ChecklistStep::ThirdHost, hosts >= 2, hosts >= 3),
        ChecklistItem {
            instances: unsaved.try_into().unwrap_or(u32::MAX),
            ..item(ChecklistStep::Backups, true, has_backups && unsaved == 0)
        },
        item(ChecklistStep::RecoveryKey, has_backups, has_saved_keys),
        item(ChecklistStep::Notifications, true, facts.has_notifications),
        item(ChecklistStep::SelfTest, true, is_tested),
    ]
}

async fn gather_facts(app: &App, context: &RequestContext) -> Result<PoolFacts, AppError> {
    let (report, recovery_keys, has_notifications, tested_hosts) = tokio::join!(
        recovery::report(app, context),
        recovery_keys(app, context),
        has_notifications(app, context),
        count_tested_hosts(app, context),
    );

    // The members of a stateless service are created again instead.
    let instances = report?.into_iter().flat_map(|host| host.instances);
    let unsaved = instances.filter(|instance| {
        let is_disposable = matches!(
            instance.outcome,
            RecoveryOutcome::Replaced { .. } | RecoveryOutcome::Recreate
        );
        instance.backup.is_none() && !is_disposable
    });

    let networked_hosts = app.pool().read(|view| {
        let agents = view.hosts().filter_map(|host| host.info.as_ref());
        agents
            .filter(|info| info.links.is_some() && info.door.is_none())
            .count()
    });

    Ok(PoolFacts {
        networked_hosts,
        recovery_keys,
        saved_keys: read_record(app, SAVED_KEYS_RECORD).await?,
        unsaved_instances: unsaved.count(),
        has_notifications,
        tested_hosts,
    })
}

async fn recovery_keys(app: &App, context: &RequestContext) -> BTreeSet<String> {
    let queries = managed_hosts(app).into_iter();
    let queries = queries.map(|host| app.call(host, async |agent| agent.backups(context).await));

    let mut keys = BTreeSet::new();
    for status in join_all(queries).await.into_iter().flatten() {
        let jobs = status.jobs.into_iter().flatten();
        keys.extend(jobs.map(|status| status.job.recovery_key));
        keys.extend(status.keep.map(|config| config.recovery_key));
    }
    keys
}

async fn has_notifications(app: &App, context: &RequestContext) -> bool {
    let Some(&host) = managed_hosts(app).first() else {
        return false;
    };

    let settings = app.call(host, async |agent| agent.notification_settings(context).await);
    settings.await.is_ok_and(|settings| !settings.targets.is_empty())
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
            recovery_keys: ["age1a".to_owned()].into(),
            saved_keys: ["age1a".to_owned()].into(),
            unsaved_instances: 0,
            has_notifications: true,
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
            open_after(|facts| facts.unsaved_instances = 1),
            [ChecklistStep::Backups]
        );
        assert_eq!(
            open_after(|facts| facts.recovery_keys = ["age1b".to_owned()].into()),
            [ChecklistStep::RecoveryKey]
        );
        assert_eq!(
            open_after(|facts| facts.has_notifications = false),
            [ChecklistStep::Notifications]
        );
        assert_eq!(
            open_after(|facts| facts.tested_hosts = 1),
            [ChecklistStep::SelfTest]
        );
    }
}
