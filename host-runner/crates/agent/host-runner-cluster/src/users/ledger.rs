//! What this host remembers for quota checks: the requests that it has in progress, and the instances that its
//! peers last reported.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::QuotaCharge;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{lock, quota};
use crate::host::revision;
use crate::sys::state_file::{BackupClass, OnCorruption, StateFile};

const FILE: &str = "users-charges.json";
const VERSION: u32 = 1;
/// How long a request whose outcome is unknown stays charged. It exceeds the time that a write can take.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(90);

/// The charges for each host's instances, by host ID.
pub type ChargesByHost = BTreeMap<Uuid, Vec<QuotaCharge>>;

/// Returns a value that tells whether two hosts have the same list of charges.
pub fn digest(charges: &[QuotaCharge]) -> String {
    revision(&charges).unwrap_or_default()
}

/// Identifies a request's claim on a quota. Ordered by arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reservation(u64);

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct StoredReports {
    version: u32,
    hosts: ChargesByHost,
}

#[derive(Debug)]
pub struct QuotaLedger {
    reservations: Mutex<BTreeMap<Reservation, (QuotaCharge, Instant)>>,
    next_reservation: AtomicU64,
    file: StateFile<StoredReports>,
    reports: Mutex<StoredReports>,
}

impl QuotaLedger {
    pub fn open(state_dir: &Path) -> Self {
        // Losing the file is safe: usage cannot grow while a host has no report.
        let file = StateFile::<StoredReports>::declare(
            state_dir.join(FILE),
            VERSION,
            OnCorruption::Discard,
            BackupClass::Derived,
        );
        Self {
            reservations: Mutex::default(),
            next_reservation: AtomicU64::default(),
            reports: Mutex::new(file.load_or_log().unwrap_or_default()),
            file,
        }
    }

    /// Records a request, and returns its reservation with the charges of the earlier ones.
    pub fn reserve(&self, charge: QuotaCharge, now: Instant) -> (Reservation, Vec<QuotaCharge>) {
        let mut reservations = lock(&self.reservations);
        reservations.retain(|_, (_, expires_at)| now < *expires_at);
        let earlier = reservations.values().map(|(charge, _)| charge.clone()).collect();
        let reservation = Reservation(self.next_reservation.fetch_add(1, Ordering::Relaxed));
        reservations.insert(reservation, (charge, now + RESERVATION_TIMEOUT));
        (reservation, earlier)
    }

    pub fn release(&self, reservation: Reservation) {
        lock(&self.reservations).remove(&reservation);
    }

    /// Adds a reserved charge to the last report of the host that accepted the request, so that it counts until
    /// that host reports again.
    pub fn add_to_report(&self, reservation: Reservation, host: Uuid) {
        let Some((request, _)) = lock(&self.reservations).get(&reservation).cloned() else {
            return;
        };
        let mut reports = lock(&self.reports);
        let Some(charges) = reports.hosts.get_mut(&host) else {
            return;
        };
        let is_same =
            |charge: &&mut QuotaCharge| charge.instance == request.instance && charge.group == request.group;
        match charges.iter_mut().find(is_same) {
            Some(charge) => quota::widen(charge, &request),
            None => charges.insert(0, request),
        }
        self.save(&reports);
    }

    fn save(&self, reports: &StoredReports) {
        if let Err(error) = self.file.save(reports) {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot store the other hosts' quota charges");
        }
    }

    /// Returns the charges of the requests in progress.
    pub fn reserved(&self, now: Instant) -> Vec<QuotaCharge> {
        let reservations = lock(&self.reservations);
        let current = reservations.values().filter(|(_, expires_at)| now < *expires_at);
        current.map(|(charge, _)| charge.clone()).collect()
    }

    /// Returns the [`digest`] of a host's last report, if it has sent one.
    pub fn report_digest(&self, host: Uuid) -> Option<String> {
        Some(digest(lock(&self.reports).hosts.get(&host)?))
    }

    pub fn has_report(&self, host: Uuid) -> bool {
        lock(&self.reports).hosts.contains_key(&host)
    }

    /// Stores the `fresh` reports, forgets hosts that are not `peers`, and returns the last report of each peer
    /// that has ever sent one.
    ///
    /// With a `group`, a fresh report replaces only that group's part of an earlier one, and only that part is returned.
    pub fn record_reports(
        &self,
        peers: &[Uuid],
        fresh: &ChargesByHost,
        group: Option<&str>,
    ) -> ChargesByHost {
        let is_covered = |charge: &QuotaCharge| group.is_none_or(|group| group == charge.group);
        let covered = |charges: &[QuotaCharge]| -> Vec<QuotaCharge> {
            charges
                .iter()
                .filter(|charge| is_covered(charge))
                .cloned()
                .collect()
        };

        let mut reports = lock(&self.reports);
        let mut has_changed = reports.hosts.keys().any(|host| !peers.contains(host));
        reports.hosts.retain(|host, _| peers.contains(host));

        for (host, charges) in fresh.iter().filter(|(host, _)| peers.contains(host)) {
            match reports.hosts.get_mut(host) {
                Some(stored) if covered(stored) == covered(charges) => continue,
                Some(stored) => {
                    stored.retain(|charge| !is_covered(charge));
                    stored.extend(covered(charges));
                }
                None => drop(reports.hosts.insert(*host, charges.clone())),
            }
            has_changed = true;
        }

        if has_changed {
            reports.version = VERSION;
            self.save(&reports);
        }
        reports
            .hosts
            .iter()
            .map(|(host, charges)| (*host, covered(charges)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use api::Mib;

    use super::*;

    fn charge() -> QuotaCharge {
        QuotaCharge {
            instance: Uuid::nil(),
            group: "mei-1".to_owned(),
            vcpus: 1,
            memory_mib: Mib(128),
            disk_mib: Mib(0),
            snapshots: Vec::new(),
        }
    }

    #[test]
    fn reservation_lasts_until_it_is_released_or_times_out() {
        let dir = tempfile::tempdir().unwrap();
        let (ledger, now) = (QuotaLedger::open(dir.path()), Instant::now());
        let (first, earlier) = ledger.reserve(charge(), now);
        assert!(earlier.is_empty());
        assert_eq!(ledger.reserve(charge(), now).1, [charge()]);
        ledger.release(first);
        assert_eq!(ledger.reserved(now), [charge()]);
        assert!(ledger.reserved(now + RESERVATION_TIMEOUT).is_empty());
    }

    #[test]
    fn accepted_request_counts_until_its_host_reports_again() {
        let dir = tempfile::tempdir().unwrap();
        let (ledger, host) = (QuotaLedger::open(dir.path()), Uuid::max());
        let empty = ChargesByHost::from([(host, Vec::new())]);
        ledger.record_reports(&[host], &empty, None);
        let (reservation, _) = ledger.reserve(charge(), Instant::now());
        ledger.add_to_report(reservation, host);
        ledger.release(reservation);
        assert_eq!(ledger.report_digest(host), Some(digest(&[charge()])));
        assert_eq!(
            ledger.record_reports(&[host], &ChargesByHost::new(), None)[&host],
            [charge()]
        );
        assert_eq!(ledger.record_reports(&[host], &empty, None), empty);
    }

    #[test]
    fn report_on_one_group_leaves_the_others_as_they_were() {
        let dir = tempfile::tempdir().unwrap();
        let (ledger, host) = (QuotaLedger::open(dir.path()), Uuid::max());
        let record = |charges, group| {
            let fresh = ChargesByHost::from([(host, charges)]);
            ledger
                .record_reports(&[host], &fresh, group)
                .remove(&host)
                .unwrap()
        };
        let of_ada = QuotaCharge {
            instance: Uuid::max(),
            group: "ada-1".to_owned(),
            ..charge()
        };

        assert_eq!(record(vec![charge(), of_ada.clone()], Some("mei-1")), [charge()]);
        assert_eq!(record(Vec::new(), Some("mei-1")), []);
        assert_eq!(ledger.report_digest(host), Some(digest(&[of_ada])));
    }

    #[test]
    fn report_survives_a_restart_until_its_host_leaves() {
        let dir = tempfile::tempdir().unwrap();
        let open = || QuotaLedger::open(dir.path());
        let (peers, none) = ([Uuid::max()], ChargesByHost::new());
        let reports = ChargesByHost::from([(Uuid::max(), vec![charge()])]);
        open().record_reports(&peers, &reports, None);
        assert_eq!(open().record_reports(&peers, &none, None), reports);
        assert_eq!(open().record_reports(&[], &none, None), none);
    }
}
