//! Tracks the health of service members: which may get traffic, which is the primary, and why the others fail
//! their health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use api::{ApiError, ErrorCode, Service};
use uuid::Uuid;

use super::backend::{Backend, MemberEndpoint};
use super::health_check::{CheckFailure, Prober};

/// How long a failure that startup does not explain must last before it is reported.
const FAILURE_GRACE: Duration = Duration::from_secs(10);
/// How long a member may take to start.
const STARTUP_GRACE: Duration = Duration::from_secs(180);
/// How long a member with cloud-init user data may take to start, since it may install packages.
const INSTALL_GRACE: Duration = Duration::from_secs(900);

/// A member that does not pass its health check.
#[derive(Debug)]
struct UnhealthyMember {
    since: Instant,
    /// The latest failure; `None` until a check has run.
    failure: Option<CheckFailure>,
    /// Start of the current run of failures that startup does not explain.
    unexplained_since: Option<Instant>,
}

/// The health of all members, as seen from this host.
#[derive(Debug, Default)]
pub struct MemberHealth {
    /// The members that have passed a check. HAProxy counts a new server as up until it has checked it, so it is given only these.
    admitted: BTreeSet<Uuid>,
    /// The last known primary of each service.
    primaries: BTreeMap<Uuid, Uuid>,
    /// Why the members that are not admitted failed their last probe.
    probe_failures: BTreeMap<Uuid, CheckFailure>,
    unhealthy: BTreeMap<Uuid, UnhealthyMember>,
    admission_prober: Prober,
    primary_prober: Prober,
}

impl MemberHealth {
    /// Removes the members that have not yet passed a health check from `backends`.
    pub async fn admit(&mut self, backends: &mut [Backend]) {
        let mut candidates = BTreeMap::new();
        for backend in &*backends {
            let members = backend.members.iter();
            candidates.extend(
                members.map(|member| (member.id, (member.check_address, backend.check_path.clone()))),
            );
        }
        self.admitted.retain(|member| candidates.remove(member).is_some());
        self.probe_failures
            .retain(|member, _| candidates.contains_key(member));
        let results = self
            .admission_prober
            .poll(candidates.values().cloned().collect())
            .await;
        for (member, target) in candidates {
            match results.get(&target) {
                Some(Ok(())) => {
                    self.admitted.insert(member);
                    self.probe_failures.remove(&member);
                }
                Some(Err(failure)) => {
                    self.probe_failures.insert(member, *failure);
                }
                None => {}
            }
        }
        for backend in backends {
            backend
                .members
                .retain(|member| self.admitted.contains(&member.id));
        }
    }

    /// Sets each backend's primary. While no member claims the role, the previous primary retains it; HAProxy
    /// runs its own check.
    pub async fn find_primaries(&mut self, backends: &mut [Backend]) {
        let mut candidates = BTreeMap::new();
        for backend in backends.iter().filter(|backend| backend.primary_path.is_some()) {
            for member in &backend.members {
                candidates.insert(
                    (member.check_address, backend.primary_path.clone()),
                    (backend.id, member.id),
                );
            }
        }
        let results = self
            .primary_prober
            .poll(candidates.keys().cloned().collect())
            .await;
        candidates.retain(|target, _| results.get(target) == Some(&Ok(())));
        self.primaries
            .retain(|service, _| backends.iter().any(|backend| backend.id == *service));
        self.primaries.extend(candidates.into_values());
        for backend in backends {
            backend.primary = self.primaries.get(&backend.id).copied();
        }
    }

    /// Records which of `members` are not `healthy`. `failures` are HAProxy's, for the admitted members.
    pub fn record(
        &mut self,
        members: &[MemberEndpoint],
        healthy: &BTreeSet<Uuid>,
        failures: &BTreeMap<Uuid, CheckFailure>,
        now: Instant,
    ) {
        let mut previous = std::mem::take(&mut self.unhealthy);
        for member in members
            .iter()
            .filter(|member| !healthy.contains(&member.instance))
        {
            let id = member.instance;
            let previous = previous.remove(&id);
            let failure = failures.get(&id).or(self.probe_failures.get(&id)).copied();
            let is_unexplained = failure.is_some_and(|failure| {
                self.admitted.contains(&id) || !is_expected_at_startup(failure, member)
            });
            let unexplained_since = previous.as_ref().and_then(|previous| previous.unexplained_since);
            let unhealthy = UnhealthyMember {
                since: previous.map_or(now, |previous| previous.since),
                failure,
                unexplained_since: is_unexplained.then(|| unexplained_since.unwrap_or(now)),
            };
            self.unhealthy.insert(id, unhealthy);
        }
    }

    /// Describes the first member of the service that has been unhealthy for too long.
    pub fn problem(&self, service: &Service, members: &[MemberEndpoint], now: Instant) -> Option<ApiError> {
        let has_user_data = (service.spec.member.first_boot.as_ref())
            .is_some_and(|cloud_init| cloud_init.user_data.is_some());
        let grace = if has_user_data {
            INSTALL_GRACE
        } else {
            STARTUP_GRACE
        };
        let mut members = members.iter().filter(|member| member.service == service.id);
        members.find_map(|member| {
            let unhealthy = self.unhealthy.get(&member.instance)?;
            // A half-installed application may respond in any way.
            let is_installing = has_user_data && !self.admitted.contains(&member.instance);
            let is_broken = !is_installing
                && (unhealthy.unexplained_since).is_some_and(|since| now >= since + FAILURE_GRACE);
            (is_broken || now >= unhealthy.since + grace)
                .then(|| health_check_error(service, &member.name, unhealthy.failure))
        })
    }
}

/// Returns whether startup can explain this failure of a member that has never been healthy.
fn is_expected_at_startup(failure: CheckFailure, member: &MemberEndpoint) -> bool {
    match failure {
        CheckFailure::ConnectionFailed | CheckFailure::ConnectTimeout => true,
        // User-mode networking accepts connections on behalf of a guest that is still booting.
        CheckFailure::ResponseTimeout => member.is_booting,
        CheckFailure::InvalidResponse | CheckFailure::Status(_) => false,
    }
}

/// Builds the error for a member that fails its health check, with the cause if it is known.
pub fn health_check_error(service: &Service, name: &str, failure: Option<CheckFailure>) -> ApiError {
    let port = service.spec.check_port.unwrap_or(service.spec.member_port);
    let check = match &service.spec.check_path {
        Some(path) => format!("GET {path}"),
        None => "TCP".to_owned(),
    };
    let cause = failure.map(|failure| format!(": {failure}")).unwrap_or_default();
    let message = format!("{name} fails its health check ({check} on port {port}){cause}");
    let error = ApiError::new(ErrorCode::Unreachable, message)
        .with("address", format!("{name}:{port}"))
        .with("why", "silent")
        .with("member", name)
        .with("port", u32::from(port))
        .with("check", check);
    match failure {
        Some(failure @ CheckFailure::Status(status)) => error
            .with("cause", failure.code())
            .with("status", u32::from(status)),
        Some(failure) => error.with("cause", failure.code()),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use api::{CloudInitSettings, InstanceSpec, Mib, ServiceScale, ServiceSpec};

    use super::*;

    const MEMBER: Uuid = Uuid::from_u128(2);

    #[derive(Clone, Copy)]
    enum Stage {
        Booting,
        Booted,
        Installing,
        Admitted,
    }

    /// Returns the number of seconds until a persistent failure is reported, and the reported error.
    fn report(stage: Stage, failure: CheckFailure) -> (u64, ApiError) {
        let mut member = InstanceSpec::new("web", "tiny-linux", 1, Mib(128));
        member.first_boot = matches!(stage, Stage::Installing).then(|| CloudInitSettings {
            user: "ada".to_owned(),
            ssh_keys: Vec::new(),
            time_zone: None,
            user_data: Some("#cloud-config".to_owned()),
        });
        let mut spec = ServiceSpec::new("web", member, 80, ServiceScale::of(1, 1));
        spec.check_path = Some("/health".to_owned());
        let service = Service::new(Uuid::from_u128(1), 1, spec);
        let members = [MemberEndpoint {
            service: service.id,
            instance: MEMBER,
            name: "web-1".to_owned(),
            host: Uuid::nil(),
            revision: 0,
            address: None,
            port_forwards: BTreeMap::new(),
            is_booting: matches!(stage, Stage::Booting),
        }];
        let (mut health, mut from_haproxy) = (MemberHealth::default(), BTreeMap::new());
        if matches!(stage, Stage::Admitted) {
            health.admitted.insert(MEMBER);
            from_haproxy.insert(MEMBER, failure);
        } else {
            health.probe_failures.insert(MEMBER, failure);
        }
        let start = Instant::now();
        let reported = (0..1000).find_map(|second| {
            let now = start + Duration::from_secs(second);
            health.record(&members, &BTreeSet::new(), &from_haproxy, now);
            Some((second, health.problem(&service, &members, now)?))
        });
        health.record(&members, &[MEMBER].into(), &BTreeMap::new(), start);
        assert_eq!(
            health.problem(&service, &members, start + INSTALL_GRACE),
            None,
            "the member has recovered"
        );
        reported.unwrap()
    }

    #[test]
    fn failure_is_reported_early_unless_startup_explains_it() {
        for (stage, failure, seconds) in [
            (Stage::Booting, CheckFailure::Status(400), 10),
            (Stage::Booted, CheckFailure::ResponseTimeout, 10),
            (Stage::Admitted, CheckFailure::ConnectionFailed, 10),
            (Stage::Booting, CheckFailure::ResponseTimeout, 180),
            (Stage::Booted, CheckFailure::ConnectionFailed, 180),
            (Stage::Installing, CheckFailure::Status(404), 900),
        ] {
            assert_eq!(report(stage, failure).0, seconds, "{failure}");
        }
    }

    #[test]
    fn report_names_member_check_and_cause() {
        let (_, error) = report(Stage::Booted, CheckFailure::Status(400));
        assert_eq!(
            error.message,
            "web-1 fails its health check (GET /health on port 80): HTTP status 400, expected 2xx or 3xx"
        );
        assert_eq!(
            (&error.details["cause"], &error.details["status"]),
            (&"status".into(), &400_u32.into())
        );
    }
}
