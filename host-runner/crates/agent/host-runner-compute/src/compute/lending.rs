//! Lends the host's spare memory to elastic guests, by the rules of [`planner::lending`].
//!
//! The sampling loop decides, and each instance's worker moves the balloon. A guest can ignore its balloon, so two more
//! measures protect the guarantees of the others: its cgroup throttles it above its grant, and the OOM killer prefers
//! it while it occupies more than its own guarantee.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::{HostInfo, InstanceUsage, MemoryLoan, Mib};
use planner::lending::{self, Borrower};
use uuid::Uuid;

use crate::compute::admission::{MemoryLimits, hypervisor_overhead};
use crate::state::db::InstanceRecord;
use crate::state::registry::InstanceRecords;

/// How long a guest's report counts as current.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);
/// Time for a guest to boot, or to return memory.
const BALLOON_GRACE_PERIOD: Duration = Duration::from_secs(180);
const SHORTAGE_GRACE_PERIOD: Duration = Duration::from_secs(120);
/// A guest within this distance of its grant counts as following it.
const TOLERANCE: Mib = Mib(64);

/// What a worker has last read from a guest's balloon.
#[derive(Debug, Clone, Copy)]
pub struct BalloonReading {
    /// The memory that the guest has, or has been told that it may take.
    pub held: Mib,
    /// The memory in use without caches, and when the guest reported it.
    pub used: Option<(Mib, Instant)>,
}

/// The host's memory at one instant.
#[derive(Debug, Clone, Copy)]
pub struct HostMemory {
    pub limits: MemoryLimits,
    pub available: Mib,
    /// What the host keeps for its own programs.
    pub reserve: Mib,
    /// What page sharing saves.
    pub shared: Mib,
}

impl HostMemory {
    pub(super) fn measure(facts: &HostInfo) -> Self {
        let limits = MemoryLimits::from_facts(facts);
        Self {
            limits,
            available: crate::host::available_memory().unwrap_or(limits.usable),
            reserve: facts.memory_total_mib.saturating_sub(limits.usable),
            shared: shared_memory(facts).unwrap_or(Mib::ZERO),
        }
    }
}

/// Returns the memory that page sharing saves, if the host's settings enable it.
pub(super) fn shared_memory(facts: &HostInfo) -> Option<Mib> {
    facts
        .overcommit
        .as_ref()?
        .page_sharing
        .then(crate::host::memory_saved_by_sharing)
}

/// The measures to take for one borrower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Enforcement {
    pub id: Uuid,
    /// The guest memory above which the kernel throttles it.
    pub ceiling: Mib,
    pub exceeds_guarantee: bool,
}

#[derive(Debug, Default)]
struct Account {
    reading: Option<BalloonReading>,
    granted: Option<Mib>,
    ceiling: Option<Mib>,
    unresponsive_since: Option<Instant>,
    short_since: Option<Instant>,
}

impl Account {
    fn reported_use(&self, now: Instant) -> Option<Mib> {
        let (used, at) = self.reading?.used?;
        (now.saturating_duration_since(at) < REPORT_LIFETIME).then_some(used)
    }

    /// Returns whether the guest has been without a balloon driver for longer than a boot takes.
    fn has_no_driver(&self, now: Instant) -> bool {
        let is_overdue = |since| now.saturating_duration_since(since) >= BALLOON_GRACE_PERIOD;
        self.reported_use(now).is_none() && self.unresponsive_since.is_some_and(is_overdue)
    }

    fn to_borrower(&self, record: &InstanceRecord, occupied: Mib, now: Instant) -> Borrower {
        let (reported, maximum) = (self.reported_use(now), record.spec.memory_mib);
        // A guest's own word must not tie up more than it was ever granted.
        let claimed = reported
            .and(self.reading)
            .map(|reading| reading.held.min(self.ceiling.unwrap_or(maximum)))
            .max(self.granted);
        let mut borrower = Borrower {
            guaranteed: record.spec.guaranteed_memory(),
            maximum,
            held: occupied.max(claimed.unwrap_or(Mib::ZERO)).min(maximum),
            used: reported.unwrap_or(occupied),
            is_reporting: reported.is_some(),
        };
        if record.active_migration().is_some() {
            // The destination has admitted only the guarantee, so caches stay behind.
            borrower.maximum = borrower.wanted();
        }
        borrower
    }

    fn record_grant(&mut self, borrower: &Borrower, granted: Mib, now: Instant) -> MemoryLoan {
        let duration_of = |holds: bool, since: &mut Option<Instant>| {
            *since = holds.then(|| since.unwrap_or(now));
            now.saturating_duration_since(since.unwrap_or(now))
        };
        // A guest needs to run in order to return memory, so the ceiling follows it down.
        self.ceiling = Some(granted.max(borrower.held.min(self.ceiling.unwrap_or(borrower.held))));
        self.granted = Some(granted);
        let held = self
            .reading
            .map_or(borrower.held, |reading| reading.held.max(borrower.held));
        let is_unresponsive = !borrower.is_reporting || held > granted.saturating_add(TOLERANCE);
        MemoryLoan {
            granted_mib: granted,
            wanted_mib: borrower.wanted(),
            is_short: duration_of(granted < borrower.needed(), &mut self.short_since)
                >= SHORTAGE_GRACE_PERIOD,
            lacks_balloon: duration_of(is_unresponsive, &mut self.unresponsive_since) >= BALLOON_GRACE_PERIOD,
        }
    }
}

/// The balloon readings and grants of the running guests. A new agent rebuilds them from what the guests hold.
#[derive(Debug, Default)]
pub struct MemoryLender(Mutex<HashMap<Uuid, Account>>);

impl MemoryLender {
    fn accounts(&self) -> MutexGuard<'_, HashMap<Uuid, Account>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record_reading(&self, id: Uuid, reading: BalloonReading) {
        self.accounts().entry(id).or_default().reading = Some(reading);
    }

    pub(super) fn granted(&self, id: Uuid) -> Option<Mib> {
        self.accounts().get(&id)?.granted
    }

    pub(super) fn remove(&self, id: Uuid) {
        self.accounts().remove(&id);
    }

    /// Decides on new grants, and adds them and the guests' reports to `samples`.
    pub(super) fn lend(
        &self,
        records: &InstanceRecords,
        samples: &mut [(Uuid, InstanceUsage)],
        host: HostMemory,
        now: Instant,
    ) -> Vec<Enforcement> {
        let spare = spare_memory(
            records,
            samples.iter().map(|(_, usage)| usage.memory_mib).sum(),
            host,
        );
        let mut accounts = self.accounts();
        accounts.retain(|id, _| records.get(id).is_some_and(InstanceRecord::may_be_running));
        let mut borrowers = Vec::new();
        let mut driverless = Vec::new();
        let mut sampled = Vec::new();
        for (id, usage) in samples {
            let account = accounts.entry(*id).or_default();
            usage.guest_memory_mib = account.reported_use(now);
            if let Some(record) = records
                .get(id)
                .filter(|record| record.spec.hardware().guaranteed_memory_mib.is_some())
            {
                let occupied = occupied_memory(record, usage, host.limits);
                borrowers.push(account.to_borrower(record, occupied, now));
                driverless.push(account.has_no_driver(now));
                sampled.push((*id, usage, occupied));
            }
        }
        let grants = borrowers.iter().zip(spare.grant(&borrowers, &driverless));
        let enforcements = grants
            .zip(sampled)
            .map(|((borrower, granted), (id, usage, occupied))| {
                let account = accounts.entry(id).or_default();
                usage.loan = Some(account.record_grant(borrower, granted, now));
                Enforcement {
                    id,
                    ceiling: account.ceiling.unwrap_or(granted),
                    exceeds_guarantee: occupied > borrower.guaranteed,
                }
            });
        enforcements.collect()
    }
}

/// Returns a lower bound on the guest memory that is resident. As in the cgroup's limit, the hypervisor may take twice its
/// usual overhead.
fn occupied_memory(record: &InstanceRecord, usage: &InstanceUsage, limits: MemoryLimits) -> Mib {
    let overhead = hypervisor_overhead(limits.overhead, record);
    usage.memory_mib.saturating_sub(overhead).saturating_sub(overhead)
}

/// The memory that is left if every admitted guest fills its guarantee.
///
/// The estimate drifts as guests fill their grants, and taking back memory that is in use ends programs in the guest. Such
/// loans therefore have a higher limit.
#[derive(Debug, Clone, Copy)]
struct SpareMemory {
    for_new_loans: Mib,
    for_used_loans: Mib,
}

impl SpareMemory {
    /// `driverless` says of each borrower whether it lacks a balloon driver.
    fn grant(self, borrowers: &[Borrower], driverless: &[bool]) -> Vec<Mib> {
        let used_loan = |guest: &Borrower| guest.needed().min(guest.held).saturating_sub(guest.guaranteed);
        let used: Mib = borrowers.iter().map(used_loan).sum();
        let spare = used.min(self.for_used_loans).max(self.for_new_loans);
        let grants = lending::grant(borrowers, spare);

        let mut outcomes = borrowers.iter().zip(&grants).zip(driverless);
        if outcomes.any(|((guest, granted), is_driverless)| *is_driverless && *granted < guest.needed()) {
            grant_to_driverless_first(borrowers, driverless, spare)
        } else {
            grants
        }
    }
}

/// Gives the guests without a balloon driver what they need, even out of loans that others use.
///
/// A guest with a balloon makes do with less, by dropping caches or swapping. One without it does not know its grant. It
/// runs into its cgroup's ceiling, and on a host without swap the kernel then all but stops it.
fn grant_to_driverless_first(borrowers: &[Borrower], driverless: &[bool], spare: Mib) -> Vec<Mib> {
    let select = |wanted: bool| -> Vec<Borrower> {
        let matching = borrowers
            .iter()
            .zip(driverless)
            .filter(|(_, is_driverless)| **is_driverless == wanted);
        matching.map(|(guest, _)| *guest).collect()
    };
    let loan = |guest: &Borrower, size: Mib| size.max(guest.held).saturating_sub(guest.guaranteed);
    let first = select(true);
    let others = select(false);

    let set_aside: Mib = first.iter().map(|guest| loan(guest, guest.needed())).sum();
    let other_grants = lending::grant(&others, spare.saturating_sub(set_aside));

    // As always, memory is granted again only after it has been returned.
    let held_by_others: Mib = others
        .iter()
        .zip(&other_grants)
        .map(|(guest, granted)| loan(guest, *granted))
        .sum();
    let first_grants = lending::grant(&first, spare.saturating_sub(held_by_others));

    let mut first_grants = first_grants.into_iter();
    let mut other_grants = other_grants.into_iter();
    let next_grant = |is_driverless: &bool| {
        if *is_driverless {
            first_grants.next()
        } else {
            other_grants.next()
        }
    };
    driverless.iter().filter_map(next_grant).collect()
}

/// The guests now occupy `resident`.
fn spare_memory(records: &InstanceRecords, resident: Mib, host: HostMemory) -> SpareMemory {
    let signed = |size: Mib| i64::from(size.0);
    let admitted = || {
        records
            .values()
            .filter(|record| record.memory_allocated() > Mib::ZERO)
    };
    let guaranteed = signed(admitted().map(|record| record.spec.guaranteed_memory()).sum());
    let overhead = signed(
        admitted()
            .map(|record| hypervisor_overhead(host.limits.overhead, record))
            .sum(),
    );
    // Other programs may take more than the host's reserve. A merged page counts as resident in each guest.
    let actual = signed(host.available) + signed(resident.saturating_sub(host.shared));
    let leaving = |margin: i64| {
        let capacity =
            (signed(host.limits.usable).min(actual - margin) - overhead).min(signed(host.limits.allocatable));
        // Any write separates a merged page again, so half of the saving stays in reserve.
        Mib(u32::try_from(capacity - guaranteed + signed(host.shared) / 2).unwrap_or(0))
    };
    SpareMemory {
        for_new_loans: leaving(signed(host.reserve) / 2),
        for_used_loans: leaving(signed(host.reserve) / 8),
    }
}

/// Returns whether guests still occupy loans that are now guaranteed to others.
pub(super) fn has_overdue_loans(records: &InstanceRecords, host: HostMemory) -> bool {
    let running = || {
        records
            .values()
            .filter_map(|record| Some((record, record.runtime.usage.as_ref()?)))
    };
    let loans = (running().filter(|(_, usage)| usage.loan.is_some())).map(|(record, usage)| {
        occupied_memory(record, usage, host.limits).saturating_sub(record.spec.guaranteed_memory())
    });
    loans.sum::<Mib>()
        > spare_memory(records, running().map(|(_, usage)| usage.memory_mib).sum(), host).for_used_loans
}

#[cfg(test)]
mod tests {
    use super::*;

    fn borrower(held: u32, used: u32) -> Borrower {
        Borrower {
            guaranteed: Mib(256),
            maximum: Mib(2048),
            held: Mib(held),
            used: Mib(used),
            is_reporting: true,
        }
    }

    #[test]
    fn used_loan_outlasts_a_dip_in_spare_memory_but_not_a_shortage() {
        for (used, spare, granted) in [(1000, 640, 1024), (100, 640, 896), (1000, 320, 768)] {
            let spare = SpareMemory {
                for_new_loans: Mib(spare),
                for_used_loans: Mib(spare + 192),
            };
            assert_eq!(spare.grant(&[borrower(1024, used)], &[false]), [Mib(granted)]);
        }
    }

    #[test]
    fn ceiling_follows_a_guest_down_and_only_a_grant_up() {
        let mut account = Account::default();
        for (held, granted, ceiling) in [
            (1024, 512, 1024),
            (800, 512, 800),
            (2048, 512, 800),
            (512, 900, 900),
        ] {
            account.record_grant(&borrower(held, 100), Mib(granted), Instant::now());
            assert_eq!(account.ceiling, Some(Mib(ceiling)));
        }
    }

    #[test]
    fn only_lasting_problems_are_reported() {
        let silent = Borrower {
            is_reporting: false,
            ..borrower(512, 100)
        };
        for (guest, expected) in [
            (silent, (true, false)),
            (borrower(2048, 100), (true, false)),
            (borrower(512, 500), (false, true)),
        ] {
            let (mut account, start) = (Account::default(), Instant::now());
            let mut problems_at = |guest, seconds| {
                let loan = account.record_grant(&guest, Mib(512), start + Duration::from_secs(seconds));
                (loan.lacks_balloon, loan.is_short)
            };
            assert_eq!(
                [problems_at(guest, 0), problems_at(guest, 100)],
                [(false, false); 2]
            );
            assert_eq!(problems_at(guest, 180), expected);
            assert_eq!(
                [problems_at(borrower(512, 100), 182), problems_at(guest, 184)],
                [(false, false); 2]
            );
        }
    }

    #[test]
    fn guest_without_a_driver_gets_used_loans_once_they_are_returned() {
        let spare = SpareMemory {
            for_new_loans: Mib(1024),
            for_used_loans: Mib(1024),
        };
        let at_its_ceiling = Borrower {
            is_reporting: false,
            ..borrower(768, 768)
        };
        let grant = |other_holds, is_driverless| {
            spare.grant(
                &[borrower(other_holds, 760), at_its_ceiling],
                &[false, is_driverless],
            )
        };

        assert_eq!(grant(768, false), [Mib(768), Mib(768)]);
        assert_eq!(grant(768, true), [Mib(704), Mib(768)]);
        assert_eq!(grant(704, true), [Mib(704), Mib(832)]);
    }

    #[test]
    fn booting_guest_does_not_count_as_driverless() {
        let silent = Borrower {
            is_reporting: false,
            ..borrower(512, 100)
        };
        let mut account = Account::default();
        let start = Instant::now();
        account.record_grant(&silent, Mib(512), start);

        assert!(!account.has_no_driver(start + BALLOON_GRACE_PERIOD / 2));
        assert!(account.has_no_driver(start + BALLOON_GRACE_PERIOD));
    }
}
