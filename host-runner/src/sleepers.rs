//! Machines of the pool that sleep. All others know by what each is woken, and any of its network can do that.

use std::time::Duration;

use api::{ApiError, ErrorCode, MemberAsleep, PoolIdentity, magic_packet};
use uuid::Uuid;

use crate::host::PresentFacts;
use crate::ledger::now;

/// How long after it was sent to sleep a machine that is awake has woken: until then it may be about to fall asleep.
const FALLS_ASLEEP_WITHIN: Duration = Duration::from_secs(120);

/// Notes that a machine sleeps from now on.
pub fn note(facts: &PresentFacts, machine: Uuid, wakes_on: Vec<String>) {
    let asleep = MemberAsleep {
        since: now(),
        wakes_on,
        called: false,
    };
    change(facts, |pool| pool.with_asleep(machine, Some(asleep)));
}

/// Notes that a machine is awake.
pub fn forget(facts: &PresentFacts, machine: Uuid) {
    change(facts, |pool| pool.with_asleep(machine, None));
}

/// Has a machine wake up. Returns whether it sleeps.
pub async fn call(facts: &PresentFacts, machine: Uuid) -> bool {
    let sleeps = facts
        .pool()
        .ok()
        .and_then(|pool| pool.member(machine)?.asleep.clone());
    let Some(asleep) = sleeps else { return false };
    if asleep.called {
        // It is called again and again until it answers.
        return true;
    }
    tracing::info!(%machine, "it is woken");
    wake(&asleep).await;
    let called = MemberAsleep {
        called: true,
        ..asleep
    };
    change(facts, |pool| pool.with_asleep(machine, Some(called)));
    true
}

/// Has one of those that sleep wake up, where nobody has been called yet. Returns whether one will.
pub async fn call_one(facts: &PresentFacts) -> bool {
    let Ok(pool) = facts.pool() else { return false };
    let sleeping = pool
        .present()
        .filter_map(|member| Some((member.machine, member.asleep.as_ref()?)));
    let sleeping: Vec<(Uuid, bool)> = sleeping
        .map(|(machine, asleep)| (machine, asleep.called))
        .collect();
    match sleeping.iter().find(|(_, called)| *called).or(sleeping.first()) {
        Some((_, true)) => true,
        Some((machine, false)) => call(facts, *machine).await,
        None => false,
    }
}

/// Whether a machine with more room would have taken it.
pub fn is_about_room(error: &ApiError) -> bool {
    matches!(
        error.code,
        ErrorCode::InsufficientMemory | ErrorCode::InsufficientDisk | ErrorCode::PlacementRule
    )
}

/// Has one of those that sleep wake up, where that may help against a refusal. Returns whether one will.
pub async fn call_for(facts: &PresentFacts, refusal: &ApiError) -> bool {
    is_about_room(refusal) && call_one(facts).await
}

/// Whether a machine has been called, and is not awake yet.
pub fn is_one_called(facts: &PresentFacts) -> bool {
    let pool = facts.pool().ok();
    let mut machines = pool.iter().flat_map(PoolIdentity::present);
    machines.any(|machine| machine.asleep.as_ref().is_some_and(|asleep| asleep.called))
}

/// Calls those that are to wake up, and notes that this machine has.
pub async fn look(facts: &PresentFacts) {
    let Ok(pool) = facts.pool() else { return };
    let here = facts.now().id;
    for member in pool.present() {
        let Some(asleep) = &member.asleep else { continue };
        let slept_ms = now().unix_ms().saturating_sub(asleep.since.unix_ms());
        if member.machine != here {
            if asleep.called {
                wake(asleep).await;
            }
        } else if u128::from(slept_ms.unsigned_abs()) > FALLS_ASLEEP_WITHIN.as_millis() {
            forget(facts, here);
        }
    }
}

async fn wake(asleep: &MemberAsleep) {
    if let Err(error) = magic_packet::wake(&asleep.wakes_on).await {
        tracing::debug!(%error, "a machine is not called from here");
    }
}

fn change(facts: &PresentFacts, change: impl FnOnce(&PoolIdentity) -> PoolIdentity) {
    if let Err(error) = facts.change_pool(change) {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "who sleeps is not written down"
        );
    }
}
