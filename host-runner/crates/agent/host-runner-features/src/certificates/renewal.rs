//! Decides when a certificate is renewed, and by which host. No I/O.
//!
//! It needs no quorum: if two hosts renew at once, both certificates are valid, and the later one is kept.

use std::time::Duration;

use api::Timestamp;

use crate::cluster::certificates::PoolCertificate;

/// How long each host leaves the one before it to make an attempt.
const TURN: Duration = Duration::from_secs(5 * 60);
/// Minutes to wait after each failure in a row. Let's Encrypt allows five failures per hour.
const RETRY_MINUTES: [u64; 7] = [0, 1, 5, 15, 45, 120, 360];
pub const REPORTED_FAILURES: u32 = 3;
const WARNING_MS_MAX: i64 = 30 * 24 * 3_600_000;

/// Returns whether the present order has yet to be fulfilled.
pub fn is_pending(certificate: &PoolCertificate) -> bool {
    let fulfilled = certificate
        .issued
        .as_ref()
        .and_then(|issued| issued.order.as_ref());
    fulfilled != certificate.order.as_ref()
}

/// Returns the remaining and the total lifetime, in milliseconds.
fn lifetime(certificate: &PoolCertificate, now: Timestamp) -> Option<(i64, i64)> {
    let issued = certificate.issued.as_ref()?;
    let end = issued.not_after.unix_ms();
    Some((end - now.unix_ms(), end - issued.not_before.unix_ms()))
}

/// A certificate is renewed when a third of its lifetime is left, however long that is.
pub fn is_due(certificate: &PoolCertificate, now: Timestamp) -> bool {
    certificate.order.is_some()
        && (is_pending(certificate)
            || lifetime(certificate, now).is_some_and(|(left, total)| left < total / 3))
}

pub fn needs_attention(certificate: &PoolCertificate, now: Timestamp) -> bool {
    certificate
        .failure
        .as_ref()
        .is_some_and(|failure| failure.count >= REPORTED_FAILURES)
        || lifetime(certificate, now).is_some_and(|(left, total)| left < WARNING_MS_MAX.min(total / 6))
}

/// Returns how long a host waits once a certificate is due or has failed again. After each failure another host goes
/// first, because one of them may be unable to reach the authority.
pub fn delay(certificate: &PoolCertificate, (rank, hosts): (usize, usize)) -> Duration {
    let failures = certificate
        .failure
        .as_ref()
        .map_or(0, |failure| failure.count as usize);
    let turn = u32::try_from((rank + failures) % hosts.max(1)).unwrap_or(0);
    Duration::from_secs(60 * RETRY_MINUTES[failures.min(RETRY_MINUTES.len() - 1)]) + TURN * turn
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::certificates::{IssuedCertificate, OrderFailure};

    fn day(number: i64) -> Timestamp {
        Timestamp::from_unix_ms(number * 24 * 3_600_000).unwrap()
    }

    fn for_90_days(order: Option<api::AcmeOrder>) -> PoolCertificate {
        let issued = IssuedCertificate {
            pem: String::new(),
            order: order.clone(),
            not_before: day(0),
            not_after: day(90),
            origin: None,
        };
        PoolCertificate {
            id: uuid::Uuid::nil(),
            order,
            issued: Some(issued),
            failure: None,
        }
    }

    #[test]
    fn renewal_comes_before_the_alert() {
        let (ordered, uploaded) = (for_90_days(Some(api::AcmeOrder::default())), for_90_days(None));
        let first_day = |rule: fn(&PoolCertificate, Timestamp) -> bool, certificate| {
            (0..400).find(|number| rule(certificate, day(*number)))
        };
        assert_eq!(
            [first_day(is_due, &ordered), first_day(needs_attention, &ordered)],
            [Some(61), Some(76)]
        );
        assert_eq!(
            [
                first_day(is_due, &uploaded),
                first_day(needs_attention, &uploaded)
            ],
            [None, Some(76)]
        );
    }

    #[test]
    fn every_host_gets_a_try_within_the_rate_limit() {
        let attempts = (0..5).map(|count| {
            let failure = Some(OrderFailure {
                count,
                message: String::new(),
            });
            let certificate = PoolCertificate {
                failure,
                ..for_90_days(None)
            };
            (0..3)
                .map(|rank| (delay(&certificate, (rank, 3)), rank))
                .min()
                .unwrap()
        });
        let (delays, hosts): (Vec<Duration>, Vec<usize>) = attempts.unzip();
        assert_eq!(hosts, [0, 2, 1, 0, 2]);
        assert!(delays.iter().sum::<Duration>() > Duration::from_secs(3600));
    }
}
