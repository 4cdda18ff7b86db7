//! Source side of a move between pools: what it does differently from a migration within the pool.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::client::{Client, ClientError, RequestContext};
use api::{ArrivalState, CommitArrival, ErrorCode, Instance, PoolArrival, StartPoolMove, Task, TaskKind};
use uuid::Uuid;

use super::link::Link;
use crate::compute::error::InstanceError;
use crate::compute::manager::{check_id, wrong_state};
use crate::replication::compatibility::check_arrival_keeps;
use crate::replication::migration_handover::HandoverOutcome;
use crate::replication::{ReplicationError, ReplicationManager, check_transferable};
use crate::state::db::{InstanceRecord, MigrationState};
use crate::state::registry::InstanceRecords;
use crate::state::tasks::{TaskKey, TaskOutcome, TaskSpec};
use crate::sys::blocking::spawn_blocking_thread;
use crate::sys::clock::now;
use crate::sys::steady_clock::has_elapsed;

/// Delay before an unreachable destination is told again that a move has ended.
const RELEASE_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Age of a link after which an unreachable destination is no longer told.
const LINK_LIFETIME: Duration = Duration::from_secs(30 * 24 * 60 * 60);

impl ReplicationManager {
    /// Starts moving an instance to an arrival in another pool, and returns the task. Idempotent.
    ///
    /// # Errors
    /// Fails if the instance cannot leave the pool, or this host cannot log in to the destination.
    pub async fn start_pool_move(&self, id: Uuid, request: StartPoolMove) -> Result<Task, ReplicationError> {
        let arrival = request.arrival;
        check_id(arrival)?;
        let record = self.instances.registry.get(id).await;
        let record = record.ok_or(InstanceError::NotFound { id })?;
        if arrival_of(&record) != Some(arrival) {
            self.check_can_leave_pool(&record)?;
            if self.pool_moves.links.list().contains(&arrival) || !self.starting_moves().insert(arrival) {
                return Err(refusal(&record, "the arrival is used by another request"));
            }
            let started = Box::pin(self.begin_move(&record, request)).await;
            // Upkeep would keep logging in to an address that may be wrong. The client aborts the arrival.
            if started.is_err()
                && let Err(error) = self.remove_link(arrival).await
            {
                tracing::warn!(%arrival, %error, "cannot remove the key of a refused move");
            }
            self.starting_moves().remove(&arrival);
            started?;
        }
        let task = self.instances.task_log.latest(&task_key(id));
        task.ok_or_else(|| InstanceError::Migrating.into())
    }

    fn starting_moves(&self) -> MutexGuard<'_, BTreeSet<Uuid>> {
        self.pool_moves
            .starting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    async fn begin_move(
        &self,
        record: &InstanceRecord,
        request: StartPoolMove,
    ) -> Result<(), ReplicationError> {
        let (id, arrival_id, links) = (record.id, request.arrival, self.pool_moves.links.clone());
        let endpoint = &request.destination;
        let address = format!("{}:{}", endpoint.address, endpoint.port);
        if endpoint.host_key.contains(char::is_control) {
            return Err(refusal(record, "the destination's host key must be one line"));
        }

        // The link is stored before the record names it, so that a restarted agent can always reach the
        // destination.
        spawn_blocking_thread(move || links.create(&request, now())).await??;

        let client = self.arrival_client(arrival_id).await?;
        let arrival = client.own_arrival(&RequestContext::generate()).await;
        let arrival = arrival.map_err(|error| refusal(record, &explain_login_failure(&address, &error)))?;
        self.check_arrival(record, arrival_id, &arrival)?;
        check_arrival_keeps(&arrival, record)?;

        // The checks are repeated under the registry's lock, because the instance may have changed during the
        // login.
        let begun = self.instances.update_intent(id, |current, _| {
            check_transferable(current)?;
            if self.obstacle_to_leaving(current).is_some() {
                return Err(wrong_state(current, "move"));
            }
            self.expect_task(TaskKind::PoolMove, id);
            let mut record = current.clone();
            record.intent.migration = Some(MigrationState {
                arrival: Some(arrival_id),
                ..MigrationState::new(arrival.machine, current.intent.wanted_running)
            });
            Ok(Some(record))
        });
        begun.await?;

        let start_task = |records: &InstanceRecords| {
            if records.get(&id).and_then(arrival_of) == Some(arrival_id) {
                let spec = TaskSpec::for_instance(TaskKind::PoolMove, id, &record.spec.name);
                self.instances.task_log.start(spec);
            }
        };
        self.instances.registry.read(start_task).await;
        self.wake.notify_one();
        Ok(())
    }

    fn check_can_leave_pool(&self, record: &InstanceRecord) -> Result<(), ReplicationError> {
        check_transferable(record)?;
        self.check_no_obstacle_to_leaving(record)
    }

    pub(in crate::replication) fn check_no_obstacle_to_leaving(
        &self,
        record: &InstanceRecord,
    ) -> Result<(), ReplicationError> {
        (self.obstacle_to_leaving(record)).map_or(Ok(()), |reason| Err(refusal(record, reason)))
    }

    fn obstacle_to_leaving(&self, record: &InstanceRecord) -> Option<&'static str> {
        if record.spec.placement.service.is_some() {
            Some("it is a member of a service, which would replace it")
        } else if record.intent.replication.is_some() {
            // The other pool would never hear of a failover in this one.
            Some("its replica could be started in this pool; disable replication first")
        } else if record
            .spec
            .firewall()
            .rules
            .iter()
            .any(|rule| rule.group.is_some())
        {
            Some(
                "one of its firewall rules names a group of this pool; give that rule an address range instead",
            )
        } else if (self.network.group_firewall(&record.spec)).is_some_and(|group| group.firewall.is_active())
        {
            Some(
                "it would lose the firewall rules of its group; give it rules of its own and take it out of the group",
            )
        } else if self.has_ceph_disks(record) {
            Some("it has a disk on Ceph; move that disk to another storage first")
        } else {
            None
        }
    }

    fn check_arrival(
        &self,
        record: &InstanceRecord,
        id: Uuid,
        arrival: &PoolArrival,
    ) -> Result<(), ReplicationError> {
        if (arrival.id, arrival.instance, arrival.state) != (id, record.id, ArrivalState::Open) {
            return Err(refusal(record, "the destination does not expect it"));
        }
        let pool = self.host_info.cluster_config().ok();
        if arrival.machine == self.host_id()
            || pool.is_some_and(|pool| pool.member(arrival.machine).is_some())
        {
            return Err(refusal(
                record,
                "the destination is in the same pool; migrate the instance instead",
            ));
        }
        Ok(())
    }

    async fn load_link(&self, arrival: Uuid) -> Result<Option<Link>, ReplicationError> {
        let links = self.pool_moves.links.clone();
        Ok(spawn_blocking_thread(move || links.load(arrival)).await??)
    }

    /// Returns a client that reaches one arrival in another pool.
    pub(in crate::replication) async fn arrival_client(
        &self,
        arrival: Uuid,
    ) -> Result<Client, ReplicationError> {
        let link = self.load_link(arrival).await?;
        Ok(link.ok_or(ReplicationError::NoArrival { id: arrival })?.client)
    }

    /// Makes one attempt to commit the arrival. Only the destination's explicit answer decides the outcome.
    pub(in crate::replication) async fn hand_over_to_pool(
        &self,
        id: Uuid,
        migration: &MigrationState,
        arrival: Uuid,
    ) -> HandoverOutcome {
        let commit = async {
            let request = CommitArrival {
                taken_at: migration.replicated_at.unwrap_or_default(),
                start: migration.start,
            };
            let client = self.arrival_client(arrival).await?;
            Ok::<_, ReplicationError>(
                client
                    .commit_arrival(&RequestContext::generate(), request)
                    .await?,
            )
        };

        // Even a refusal is no outcome: an earlier attempt may have committed.
        let answer = match commit.await {
            Ok(answer) => answer,
            Err(error) => return HandoverOutcome::Unknown(error),
        };

        match answer.state {
            ArrivalState::Committed => {
                self.retire_to_recycle_bin(id, arrival).await;
                HandoverOutcome::Done
            }
            ArrivalState::Aborted => {
                let cancelled = ReplicationError::PoolMoveRefused {
                    name: answer.name,
                    reason: "the move was cancelled on the destination".to_owned(),
                };
                HandoverOutcome::Refused(answer.error.map_or(cancelled, ReplicationError::Refused))
            }
            ArrivalState::Open | ArrivalState::Unknown => {
                HandoverOutcome::Unknown(ReplicationError::NoArrival { id: arrival })
            }
        }
    }

    async fn retire_to_recycle_bin(&self, id: Uuid, arrival: Uuid) {
        let delete = |record: &mut InstanceRecord| {
            if arrival_of(record) == Some(arrival)
                && let Some(migration) = &mut record.intent.migration
            {
                migration.is_committed = true;
                record.intent.deleting = true;
            }
        };
        tracing::info!(instance = %id, "instance moved to another pool");
        self.update_record(id, delete).await;
        self.instances
            .registry
            .read(|records| self.report_tasks(records))
            .await;
        self.network.request_reconcile();
    }

    /// Gives up a handover whose outcome is unknown. The instance stays stopped, because it may be running in the
    /// other pool.
    ///
    /// # Errors
    /// Fails unless the instance is in such a handover.
    pub async fn abandon_pool_move(&self, id: Uuid) -> Result<Instance, ReplicationError> {
        let abandoned = self.instances.update_intent(id, |current, _| {
            let is_stuck =
                |migration: &MigrationState| migration.problem.is_some() && !migration.is_committed;
            if arrival_of(current).is_none()
                || !current.is_in_handover()
                || !current.active_migration().is_some_and(is_stuck)
            {
                return Err(wrong_state(current, "abandon the move of"));
            }
            let mut record = current.clone();
            record.intent.migration = None;
            Ok(Some(record))
        });
        Ok(abandoned.await?)
    }

    /// Ends the tasks of moves that have ended.
    pub(in crate::replication) fn finish_pool_move_tasks(&self, records: &InstanceRecords) {
        let log = &self.instances.task_log;
        let tasks = log.open_tasks(TaskKind::PoolMove);
        for id in tasks.iter().filter_map(|task| task.target.instance) {
            let record = records.get(&id);
            let migration = match record {
                Some(record) => record.intent.migration.clone(),
                None => (self.instances.recycle_bin.get(id)).and_then(|deleted| deleted.migration().cloned()),
            };
            let is_present = record.is_some_and(|record| !record.intent.deleting);
            if let Some(outcome) = task_outcome(migration, is_present) {
                log.finish(&task_key(id), outcome);
            }
        }
    }

    /// Tells the destinations of the moves that have ended, so that they discard partial disks and the move's key,
    /// and then removes the links.
    pub(super) async fn release_ended_moves(&self, retry_at: &mut BTreeMap<Uuid, Instant>) {
        let links = self.pool_moves.links.clone();
        let mut ended = spawn_blocking_thread(move || links.list())
            .await
            .unwrap_or_default();
        if ended.is_empty() {
            return;
        }
        // In this order, because a move is in its record before it leaves the set.
        let starting = self.starting_moves().clone();
        let active = |records: &InstanceRecords| {
            let needs_link = |record: &&InstanceRecord| !record.intent.deleting;
            records
                .values()
                .filter(needs_link)
                .filter_map(arrival_of)
                .collect::<Vec<_>>()
        };
        let active = self.instances.registry.read(active).await;
        retry_at.retain(|_, at| *at > Instant::now());
        ended.retain(|id| !starting.contains(id) && !active.contains(id) && !retry_at.contains_key(id));

        for arrival in ended {
            if let Err(error) = self.release(arrival).await {
                tracing::info!(%arrival, %error, "cannot tell the destination that a move has ended");
                retry_at.insert(arrival, Instant::now() + RELEASE_RETRY_INTERVAL);
            }
        }
    }

    async fn release(&self, arrival: Uuid) -> Result<(), ReplicationError> {
        if let Ok(Some(link)) = self.load_link(arrival).await
            && let Err(error) = link.client.release_arrival(&RequestContext::generate()).await
            && !error.needs_user_action()
            && !has_elapsed(link.created_at, LINK_LIFETIME)
        {
            return Err(error.into());
        }
        self.remove_link(arrival).await
    }

    async fn remove_link(&self, arrival: Uuid) -> Result<(), ReplicationError> {
        let links = self.pool_moves.links.clone();
        Ok(spawn_blocking_thread(move || links.remove(arrival)).await??)
    }
}

fn task_key(id: Uuid) -> TaskKey {
    TaskKey::for_id(TaskKind::PoolMove, id)
}

/// Returns the arrival of the instance's move in progress.
fn arrival_of(record: &InstanceRecord) -> Option<Uuid> {
    record.active_migration()?.arrival
}

fn refusal(record: &InstanceRecord, reason: &str) -> ReplicationError {
    ReplicationError::PoolMoveRefused {
        name: record.spec.name.clone(),
        reason: reason.to_owned(),
    }
}

fn explain_login_failure(address: &str, error: &ClientError) -> String {
    let error = error.to_api();
    let remedy = match error.code {
        ErrorCode::Unreachable | ErrorCode::TimedOut | ErrorCode::HostKeyChanged => {
            "give the address under which this host reaches the destination"
        }
        _ => "the destination's sshd must accept keys from the user's .ssh/authorized_keys",
    };
    format!(
        "its host cannot log in to {address} ({}); {remedy}",
        error.message
    )
}

/// Returns how a move ended, or `None` while it is in progress.
fn task_outcome(migration: Option<MigrationState>, is_instance_present: bool) -> Option<TaskOutcome> {
    match migration.filter(|migration| migration.arrival.is_some()) {
        Some(migration) if migration.is_committed => Some(TaskOutcome::Succeeded),
        Some(migration) if is_instance_present && migration.is_active() => None,
        Some(migration) if is_instance_present => migration.problem.map(TaskOutcome::Failed),
        _ => Some(TaskOutcome::Cancelled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_succeeds_only_through_a_commit() {
        let moving = MigrationState {
            arrival: Some(Uuid::from_u128(1)),
            ..MigrationState::new(Uuid::from_u128(2), true)
        };
        let committed = MigrationState {
            is_committed: true,
            ..moving.clone()
        };
        assert_eq!(task_outcome(Some(moving.clone()), true), None);
        assert_eq!(task_outcome(Some(committed), false), Some(TaskOutcome::Succeeded));
        assert_eq!(
            task_outcome(Some(moving), false),
            Some(TaskOutcome::Cancelled),
            "deleted"
        );
        assert_eq!(task_outcome(None, true), Some(TaskOutcome::Cancelled));
    }
}
