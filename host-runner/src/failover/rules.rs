//! Who may run what, and when something starts elsewhere. Pure: times are handed in, on clocks that go on while a machine sleeps.
//!
//! A machine that does not reach the store ends what it guards [`LEASE`] after it sent its last beat. Others start that [`PATIENCE`] after they have seen that
//! beat, and only once its epoch was raised: then no later beat can have come. So nothing runs twice as long as
//!
//! ```text
//! PATIENCE ≥ (1 + r) · (LEASE / (1 - r) + K)
//! ```
//!
//! K is the time until a guest is gone whose lease has ended, r by how much a clock may be wrong: 8 % while chrony corrects one, at most. That leaves 7 s; a
//! [guard](crate::leases::guard) needs one, and the [watchdog](crate::leases::watchdog) behind it six.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uuid::Uuid;

use super::seen::{Guarded, Owner, Seen};

/// How often a machine says that it is there.
pub const BEAT: Duration = Duration::from_secs(2);
/// How long after a beat was sent an instance may run on. A store whose leader dies is back within 6 s, measured.
pub const LEASE: Duration = Duration::from_secs(12);
/// How long a machine is silent before others raise its epoch.
pub const SILENT: Duration = Duration::from_secs(8);
/// How long after its last beat was seen its instances are started elsewhere.
pub const PATIENCE: Duration = Duration::from_secs(22);
/// The same for a machine of which no other beat was seen before: after a power cut it may take longer to start than this one.
const BOOTS_WITHIN: Duration = Duration::from_secs(300);
/// How much longer the next machine waits, where the one before it does not decide.
const TURN: Duration = Duration::from_secs(4);
/// Who has not read the store for so long knows nothing of anybody's silence.
const GAP: Duration = Duration::from_secs(5);

/// The last beat of a machine, as another one has seen it.
#[derive(Debug, Clone, Copy)]
struct Beat {
    revision: i64,
    /// When it was first seen.
    at: Duration,
    /// Whether there was one before it.
    has_followed: bool,
}

/// What one machine has seen of the others' beats.
#[derive(Debug, Clone, Default)]
pub struct Sight {
    beats: BTreeMap<Uuid, Beat>,
    /// When each machine was first missed that has taken its beat back, as one does that is shut down.
    left: BTreeMap<Uuid, Duration>,
    read_at: Option<Duration>,
    /// Since when the store has been read without a gap.
    since: Duration,
}

impl Sight {
    /// Takes note of what the store holds now.
    pub fn take(&mut self, seen: &Seen, now: Duration) {
        let away = self
            .read_at
            .replace(now)
            .map_or(Duration::MAX, |last| now.saturating_sub(last));
        if away > GAP {
            self.since = now;
        }
        self.left.extend(self.beats.keys().map(|machine| (*machine, now)));
        self.left.retain(|machine, _| !seen.beats.contains_key(machine));
        self.beats.retain(|machine, _| seen.beats.contains_key(machine));
        for (machine, revision) in &seen.beats {
            let first = Beat {
                revision: *revision,
                at: now,
                has_followed: false,
            };
            let last = self.beats.entry(*machine).or_insert(first);
            let has_followed = last.has_followed || last.revision != *revision;
            // A shorter absence is an election in the store, most often since the lost machine was its leader: the wait does not begin anew for that.
            if last.revision != *revision || away > LEASE {
                *last = Beat {
                    has_followed,
                    ..first
                };
            }
        }
    }

    /// Takes note of newer beats in what may be an old state of the store. A beat was sent before it is seen anywhere, so its wait may begin with that.
    pub fn glimpse(&mut self, seen: &Seen, now: Duration) {
        for (machine, last) in &mut self.beats {
            if let Some(revision) = seen.beats.get(machine).filter(|seen| **seen > last.revision) {
                *last = Beat {
                    revision: *revision,
                    at: now,
                    has_followed: true,
                };
            }
        }
    }

    /// How long ago a machine's last beat was seen.
    pub fn age(&self, machine: Uuid, now: Duration) -> Duration {
        let last = self.beats.get(&machine);
        last.map_or(Duration::ZERO, |beat| now.saturating_sub(beat.at))
    }

    /// For how long a machine has not been heard, while it could have been.
    pub fn silence(&self, machine: Uuid, now: Duration) -> Duration {
        self.age(machine, now).min(now.saturating_sub(self.since))
    }

    /// For how long a machine has not been there, whether it is silent or has said that it goes.
    pub fn absence(&self, machine: Uuid, now: Duration) -> Duration {
        if self.beats.contains_key(&machine) {
            return self.silence(machine, now);
        }
        let left = self.left.get(&machine).copied().unwrap_or_default();
        now.saturating_sub(left.max(self.since))
    }

    /// How soon the store is to be read again: soon around the moment at which a machine's instances are given away.
    pub fn pause(&self, now: Duration) -> Duration {
        let is_due = |machine| self.age(machine, now).abs_diff(PATIENCE) <= 2 * BEAT;
        if self.beats.keys().copied().any(is_due) {
            BEAT / 8
        } else {
            BEAT
        }
    }

    /// How long its instances wait.
    fn patience(&self, machine: Uuid) -> Duration {
        let has_followed = self.beats.get(&machine).is_some_and(|beat| beat.has_followed);
        if has_followed { PATIENCE } else { BOOTS_WITHIN }
    }
}

/// What the pool does about machines that are silent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// What a machine had is not its own any more.
    Raise {
        /// The machine.
        machine: Uuid,
        /// Its present epoch.
        epoch: u64,
    },
    /// An instance starts elsewhere.
    Give {
        /// The instance.
        instance: Uuid,
        /// The revision under which it is known.
        revision: i64,
        /// What is known of it from then on.
        next: Guarded,
    },
}

/// How the pool looks from one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Judgement {
    /// The machine whose turn it is to decide: the first that is heard. The others follow where it does not, and the store takes each change once.
    pub decides: Option<Uuid>,
    /// The machines that are not heard.
    pub silent: Vec<Uuid>,
    /// Whether so many are silent that it is the network rather, and nothing is started elsewhere.
    pub holds: bool,
    /// What this machine is to do.
    pub decisions: Vec<Decision>,
}

/// Judges how the pool's `members` are, and what this machine has to do about it. `now` is when the store was read.
pub fn judge(seen: &Seen, sight: &Sight, members: &BTreeSet<Uuid>, here: Uuid, now: Duration) -> Judgement {
    let present = seen.beats.keys().filter(|machine| members.contains(machine));
    let (silent, heard): (Vec<Uuid>, Vec<Uuid>) =
        present.partition(|machine| sight.silence(**machine, now) >= SILENT);
    let turn = heard.iter().position(|machine| *machine == here);
    let mut judgement = Judgement {
        decides: heard.first().copied(),
        holds: silent.len() > heard.len(),
        silent,
        decisions: Vec::new(),
    };
    let Some(turn) = turn.filter(|_| !judgement.holds) else {
        return judgement;
    };
    let waits = TURN * u32::try_from(turn).unwrap_or(u32::MAX);
    for machine in &judgement.silent {
        let epoch = seen.epochs.get(machine).copied().unwrap_or_default();
        let owner = Owner {
            machine: *machine,
            epoch,
        };
        let has_any = seen.instances.values().any(|known| known.value.owner == owner);
        let is_due = sight.silence(*machine, now) >= SILENT + waits;
        if has_any && is_due {
            let machine = *machine;
            judgement.decisions.push(Decision::Raise { machine, epoch });
        }
    }
    for (instance, known) in &seen.instances {
        let owner = known.value.owner;
        let is_raised = (seen.epochs.get(&owner.machine)).is_some_and(|epoch| *epoch > owner.epoch);
        let is_over = sight.silence(owner.machine, now) >= SILENT
            && sight.age(owner.machine, now) >= sight.patience(owner.machine) + waits;
        if is_raised
            && is_over
            && let Some(next) = heir(&known.value, seen, &heard)
        {
            judgement.decisions.push(Decision::Give {
                instance: *instance,
                revision: known.revision,
                next,
            });
        }
    }
    judgement
}

/// Who has an instance next whose machine is lost: the one with its copy, or the one that it was on before, where that is back and the copy has not started.
fn heir(known: &Guarded, seen: &Seen, heard: &[Uuid]) -> Option<Guarded> {
    let owner = |machine: Uuid| {
        let is_there = machine != known.owner.machine && heard.contains(&machine);
        let epoch = *seen.epochs.get(&machine).filter(|_| is_there)?;
        Some(Owner { machine, epoch })
    };
    if let Some(owner) = owner(known.copy) {
        return Some(Guarded {
            owner,
            lost: Some(known.owner.machine),
            ..known.clone()
        });
    }
    Some(Guarded {
        owner: owner(known.lost?)?,
        lost: None,
        // Whoever had begun to take it over counts one more.
        moves: known.moves.saturating_add(2),
        ..known.clone()
    })
}

/// An instance of this machine, as far as it matters here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Own {
    /// Whether it is to start elsewhere by itself, and could: it is meant to run, stays here, and has a copy.
    pub wants: bool,
    /// Whether its machine has noted that it is guarded, before anybody else could know.
    pub guarded: bool,
    /// Whether its guest may be alive.
    pub is_alive: bool,
    /// How often it has changed its machine.
    pub moves: u32,
}

/// What to do for an instance of this machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Duty {
    /// Nothing.
    Rest,
    /// Note that it is guarded, and have its guest ended in time.
    Guard,
    /// Tell the pool of it.
    Enter,
    /// It may run until the lease ends.
    Keep,
    /// It was this machine's under the epoch before, and still nobody else's.
    Claim,
    /// Another machine has it.
    GiveWay(Uuid),
    /// Have the pool forget it.
    Release,
    /// The pool knows nothing of it: it needs no guard any more.
    Free,
}

/// Decides it, from what the store says of the instance.
pub fn duty(own: Own, known: Option<&Guarded>, here: Owner) -> Duty {
    match known.map(|known| (known.owner, known.moves)) {
        // Else a person has started it here meanwhile.
        Some((owner, moves)) if owner.machine != here.machine && own.moves <= moves => {
            Duty::GiveWay(owner.machine)
        }
        Some(_) if !own.wants => Duty::Release,
        Some(_) if !own.guarded => Duty::Guard,
        Some((owner, _)) if owner == here => Duty::Keep,
        Some(_) => Duty::Claim,
        None if own.wants && !own.guarded && own.is_alive => Duty::Guard,
        // One that is not alive may have been elsewhere meanwhile: that is asked as for every other.
        None if own.wants && own.is_alive => Duty::Enter,
        None if own.guarded => Duty::Free,
        None => Duty::Rest,
    }
}

#[cfg(test)]
#[path = "rules_tests.rs"]
mod tests;
