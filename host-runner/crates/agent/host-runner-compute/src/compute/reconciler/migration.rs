//! State machine rules for a guest that is being live-migrated or resumed from saved memory.

use api::{MigrationPhase, RunState};

use super::decision::{ACTIVE_POLL_INTERVAL, ObservedGuest, ReconcileDecision, ReconcileStep};
use crate::hypervisor::GuestStatus;
use crate::state::db::InstanceIntent;

/// Decides the next step, or returns `None` if the normal rules apply.
pub fn decide_migration(intent: &InstanceIntent, guest: ObservedGuest) -> Option<ReconcileDecision> {
    let migration = intent.migration.as_ref().filter(|migration| migration.is_live);
    let step = migration.map(|migration| migration.step);
    if step == Some(MigrationPhase::HandingOver) {
        // The destination may already run the guest. Do nothing here until it has declined.
        return Some(ReconcileDecision::idle(RunState::Paused, ACTIVE_POLL_INTERVAL));
    }

    let ObservedGuest::Alive(status) = guest else {
        // The disks hold everything that the guest wrote, so it can boot from them.
        return None;
    };

    let resume = ReconcileDecision::act(RunState::Running, ReconcileStep::Resume);
    let is_transferring = step == Some(MigrationPhase::Carrying);
    match intent.incoming_migration {
        Some(arrival) if arrival.is_committed => return Some(resume),
        // Until the commit, the source owns the instance, and may resume its own guest.
        Some(_) => return Some(ReconcileDecision::idle(RunState::Starting, ACTIVE_POLL_INTERVAL)),
        None => {}
    }

    if intent.resume_from.is_some() {
        return Some(resume);
    }

    // A guest that is suspended for a migration must not run while its memory is sent, or that copy would be
    // stale.
    if intent.suspended_to.is_some() {
        let stays_paused = is_transferring && intent.wanted_running;
        return Some(if stays_paused {
            ReconcileDecision::idle(RunState::Paused, ACTIVE_POLL_INTERVAL)
        } else {
            resume
        });
    }
    match status {
        // This is the brief downtime at the end of a live migration.
        GuestStatus::Migrating if is_transferring => {
            Some(ReconcileDecision::idle(RunState::Running, ACTIVE_POLL_INTERVAL))
        }
        // The migration has been given up, and QEMU never resumes the guest by itself.
        GuestStatus::Migrating => Some(resume),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::state::db::{IncomingMigration, MigrationState};

    fn running() -> InstanceIntent {
        let mut intent = InstanceIntent::stopped();
        intent.power_on();
        intent
    }

    fn outgoing(step: MigrationPhase) -> InstanceIntent {
        InstanceIntent {
            migration: Some(MigrationState {
                step,
                is_live: true,
                ..MigrationState::new(Uuid::from_u128(2), true)
            }),
            ..running()
        }
    }

    fn incoming(is_committed: bool) -> InstanceIntent {
        let from = Uuid::from_u128(1);
        InstanceIntent {
            incoming_migration: Some(IncomingMigration {
                source: from,
                is_committed,
            }),
            ..running()
        }
    }

    fn next_step(intent: &InstanceIntent, guest: ObservedGuest) -> Option<ReconcileStep> {
        decide_migration(intent, guest).map(|decision| decision.step)
    }

    #[test]
    fn source_stays_idle_during_handover() {
        for guest in [
            ObservedGuest::Absent,
            ObservedGuest::Alive(GuestStatus::Migrating),
            ObservedGuest::Alive(GuestStatus::Prelaunch),
        ] {
            assert_eq!(
                next_step(&outgoing(MigrationPhase::HandingOver), guest),
                Some(ReconcileStep::Idle)
            );
        }
    }

    #[test]
    fn aborted_migration_resumes_on_source() {
        let paused = ObservedGuest::Alive(GuestStatus::Migrating);
        assert_eq!(
            next_step(&outgoing(MigrationPhase::Carrying), paused),
            Some(ReconcileStep::Idle)
        );
        // A guest must be resumed even to stop it gracefully.
        for intent in [
            running(),
            InstanceIntent::stopped(),
            outgoing(MigrationPhase::Failed),
        ] {
            assert_eq!(next_step(&intent, paused), Some(ReconcileStep::Resume));
            assert_eq!(
                next_step(&intent, ObservedGuest::Alive(GuestStatus::Running)),
                None
            );
        }
    }

    #[test]
    fn guest_resumes_after_memory_restore() {
        let restoring = InstanceIntent {
            resume_from: Some(Uuid::nil()),
            ..running()
        };
        assert_eq!(next_step(&restoring, ObservedGuest::Absent), None);
        assert_eq!(
            next_step(&restoring, ObservedGuest::Alive(GuestStatus::Paused)),
            Some(ReconcileStep::Resume)
        );
    }

    #[test]
    fn suspended_guest_stays_paused_only_during_transfer() {
        let suspended = |intent: InstanceIntent| InstanceIntent {
            suspended_to: Some(Uuid::nil()),
            ..intent
        };
        let paused = ObservedGuest::Alive(GuestStatus::Prelaunch);
        let transferring = suspended(outgoing(MigrationPhase::Carrying));
        assert_eq!(next_step(&transferring, paused), Some(ReconcileStep::Idle));
        let stopping = InstanceIntent {
            wanted_running: false,
            ..transferring
        };
        for resuming in [
            stopping,
            suspended(running()),
            suspended(outgoing(MigrationPhase::Stopping)),
        ] {
            assert_eq!(
                next_step(&resuming, paused),
                Some(ReconcileStep::Resume),
                "{resuming:?}"
            );
        }
    }

    #[test]
    fn incoming_suspended_guest_waits_for_ownership() {
        let incoming_with_memory = |is_committed| InstanceIntent {
            resume_from: Some(Uuid::nil()),
            ..incoming(is_committed)
        };
        let paused = ObservedGuest::Alive(GuestStatus::Prelaunch);
        assert_eq!(
            next_step(&incoming_with_memory(false), paused),
            Some(ReconcileStep::Idle)
        );
        assert_eq!(
            next_step(&incoming_with_memory(true), paused),
            Some(ReconcileStep::Resume)
        );
    }

    #[test]
    fn incoming_guest_resumes_after_ownership_transfer() {
        for status in [GuestStatus::Migrating, GuestStatus::Paused, GuestStatus::Running] {
            let guest = ObservedGuest::Alive(status);
            assert_eq!(next_step(&incoming(false), guest), Some(ReconcileStep::Idle));
            assert_eq!(next_step(&incoming(true), guest), Some(ReconcileStep::Resume));
        }
        assert_eq!(
            next_step(&incoming(true), ObservedGuest::Absent),
            None,
            "the guest boots from its disks"
        );
    }
}
