//! Services: load-balanced groups of identical instances, with autoscaling and rolling updates.

use std::collections::BTreeMap;

pub use planner::autoscaling::{SERVICE_IDLE_TIMEOUT_S_DEFAULT, ScalingReason, ServiceScale};
use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::instance::is_zero;
use super::{
    Bounds, ChangedObject, Field, FieldVersions, InstanceSpec, MergedByField, Role, RoleState, Timestamp,
};
use crate::ApiError;

/// Maximum number of services per pool.
pub const SERVICES_MAX: usize = 100;
/// Allowed values of a service's maximum size. The minimum size may also be 0, which enables scale to zero.
pub const SERVICE_MEMBERS: Bounds = Bounds { min: 1, max: 50 };
/// Maximum number of scaling schedules per service.
pub const SCALING_SCHEDULES_MAX: usize = 24;
/// Maximum number of priced sites per service.
pub const RENTED_SITES_MAX: usize = 4;
/// Allowed CPU utilization targets for autoscaling, in percent.
pub const SERVICE_CPU_PERCENT: Bounds = Bounds { min: 10, max: 95 };
/// Allowed idle times before a service scales to zero, in seconds.
pub const SERVICE_IDLE_TIMEOUT_S: Bounds = Bounds { min: 10, max: 86_400 };
/// Allowed request rate targets for autoscaling, in requests per second per member.
pub const SERVICE_REQUESTS_PER_S: Bounds = Bounds { min: 1, max: 100_000 };

/// A group of identical instances behind a load balancer. A connection to the service's port on any host
/// reaches one of the members. Stateless members may be replaced at any time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceSpec {
    /// Service name, with the same syntax as an instance name. The members of `web` are named `web-1`,
    /// `web-2` and so on.
    pub name: String,
    /// TCP port on which every host serves the service. Absent if only other instances use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub port: Option<u16>,
    /// Whether `port` admits clients on the Internet, and not only the LAN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub public: Option<bool>,
    /// TCP port on which the members listen.
    pub member_port: u16,
    /// Path for HTTP health checks, such as `/`. Members that fail the check get no traffic. If absent, a
    /// member is healthy when it accepts TCP connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_path: Option<String>,
    /// Port for HTTP health checks, if the service itself does not use HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_port: Option<u16>,
    /// Path that identifies the primary of an active/standby service, checked in addition to `check_path`.
    /// The member that passes gets all traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub primary_path: Option<String>,
    /// Whether the members are stateful. If so, their number is fixed, they keep their names, and a member is
    /// replaced only after a user deletes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub keeps_data: bool,
    /// Whether a stateless member's container volumes may be deleted with it. Without this, a stateless service
    /// cannot have volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub disposable_volumes: Option<bool>,
    /// The service's role in a stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub role: Option<Role>,
    /// Whether a client stays with the same member while that member is healthy, for applications that keep
    /// sessions in memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub sticky: bool,
    /// Certificate, certificate chain and private key in PEM format. If set, the load balancer terminates
    /// TLS. Traffic to the members never uses TLS. It becomes the service's certificate under `/v1/certificates`; one
    /// that was uploaded or ordered there is not shown here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub certificate: Option<String>,
    /// How members and traffic are distributed across sites.
    #[serde(default, skip_serializing_if = "SitePolicy::is_default")]
    #[ts(as = "Option<SitePolicy>", optional)]
    #[schema(required = false)]
    pub sites: SitePolicy,
    /// Prices and budget for members on rented hosts. Absent if no host has a cost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub rent: Option<ServiceBudget>,
    /// Size limits and autoscaling targets.
    pub scale: ServiceScale,
    /// Schedules that raise the minimum size.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ScalingSchedule>>", optional)]
    #[schema(required = false)]
    pub hours: Vec<ScalingSchedule>,
    /// Spec of each member. The name and group are taken from the service. Its affinities take precedence
    /// over spreading members across hosts; soft affinities apply while there is capacity.
    pub member: InstanceSpec,
}

impl ServiceSpec {
    /// Creates a minimal spec with TCP health checks and defaults for everything else.
    pub fn new(name: impl Into<String>, member: InstanceSpec, member_port: u16, scale: ServiceScale) -> Self {
        Self {
            name: name.into(),
            port: None,
            public: None,
            member_port,
            check_path: None,
            check_port: None,
            primary_path: None,
            keeps_data: false,
            disposable_volumes: None,
            role: None,
            sticky: false,
            certificate: None,
            sites: SitePolicy::default(),
            rent: None,
            scale,
            hours: Vec::new(),
            member,
        }
    }

    /// Returns whether the service's port admits clients on the Internet.
    pub fn is_public(&self) -> bool {
        self.public == Some(true)
    }

    /// Returns whether the members serve HTTP.
    pub fn is_http(&self) -> bool {
        self.check_path.is_some() && self.check_port.is_none()
    }

    /// Returns the price of one member at a site, or 0 if the site is absent or has no price.
    pub fn price_at(&self, site: Option<&str>) -> u32 {
        let price = self
            .rent
            .as_ref()
            .zip(site)
            .and_then(|(rent, site)| rent.prices.get(site));
        price.copied().unwrap_or(0)
    }

    /// Returns the name of the member with this number, counting from 1.
    pub fn member_name(&self, number: u32) -> String {
        format!("{}-{number}", self.name)
    }
}

/// How a service distributes members and traffic across sites.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
#[schema(as = ServiceSites)]
pub struct SitePolicy {
    /// Whether each new member is placed at the site with the fewest members, capacity permitting.
    pub spread: bool,
    /// Whether a host sends traffic to other sites only while its own site has no healthy member.
    pub nearest_first: bool,
}

impl SitePolicy {
    /// Returns whether the service treats all sites alike.
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes the field by reference"
    )]
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Cloud bursting budget of a service. Each new member is placed where it costs least, and no member is
/// created that would exceed the budget.
///
/// Amounts are per month, in hundredths of any one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = ServiceRent)]
pub struct ServiceBudget {
    /// Price of one member at each site with rented hosts, by site name. Other sites are free.
    pub prices: BTreeMap<String, u32>,
    /// Maximum total cost of all members. With 0, no members run at the priced sites.
    pub cost_max: u32,
}

/// A weekly period during which a service has a higher minimum size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = BusyHours)]
pub struct ScalingSchedule {
    /// Days of the week, from 1 (Monday) to 7 (Sunday). Empty means every day.
    #[serde(default)]
    #[schema(required = false)]
    pub days: Vec<u32>,
    /// Start time, such as `08:00`.
    pub from: String,
    /// End time. A time before `from` refers to the next day.
    pub until: String,
    /// Time zone, such as `Europe/Berlin`. Defaults to that of the host that manages the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub time_zone: Option<String>,
    /// Minimum number of members during this period.
    pub members_min: u32,
}

/// A change in the desired size of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[schema(as = ServiceChange)]
pub struct ScalingEvent {
    /// When the size changed.
    pub at: Timestamp,
    /// Desired number of members before the change.
    pub from: u32,
    /// Desired number of members after the change.
    pub to: u32,
    /// Reason for the change.
    pub why: ScalingReason,
    /// CPU utilization of the members at that time, in percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cpu_percent: Option<u32>,
    /// Total requests per second at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requests_per_s: Option<u32>,
}

/// Body of `PUT /v1/services/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetService {
    /// Version of the spec. Increment it on every change.
    pub generation: u32,
    /// Desired configuration.
    pub spec: ServiceSpec,
}

/// A service's definition, of which every host in the pool has a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Service {
    /// Service ID.
    pub id: Uuid,
    /// Version of the spec. Every change raises it.
    pub generation: u32,
    /// Desired configuration.
    pub spec: ServiceSpec,
    /// Whether the service was deleted. Its members are removed, but the entry stays so that a merge does not
    /// recreate the service.
    #[serde(default)]
    pub ended: bool,
    /// Revision of the member spec. Absent for the first. Members of other revisions are replaced one at a
    /// time.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(required = false)]
    pub revision: u32,
    /// The previous revision, to which the service rolls back if a new member fails or is unhealthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Box<ServiceRevision>>,
    /// Why the service was rolled back automatically. Cleared by the next update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub went_back: Option<ApiError>,
    /// Highest member number ever used by a stateful service; such a member may be on an unreachable host. It
    /// can increase without a new generation.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(required = false)]
    pub members_made: u32,
    /// What hosts need to merge simultaneous changes. Clients leave it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub field_versions: Option<FieldVersions>,
}

impl MergedByField for Service {
    type Settings = Self;

    fn fields(&self) -> &'static [Field] {
        const FIELDS: &[Field] = &[
            // The member spec changes together with the revisions. A deletion wins over that.
            Field::REST.ranked_by(|rest| i64::from(rest["ended"] == true)),
            Field::at("/spec/name"),
            Field::at("/spec/port"),
            Field::permission("/spec/public"),
            Field::at("/spec/check_path"),
            Field::at("/spec/sticky"),
            Field::at("/spec/sites"),
            Field::at("/spec/rent"),
            Field::at("/spec/scale"),
            Field::at("/spec/hours"),
        ];
        FIELDS
    }

    fn settings(&self) -> Self::Settings {
        let mut settings = Self {
            generation: 0,
            members_made: 0,
            field_versions: None,
            ..self.clone()
        };
        // The pool's records keep the certificate.
        settings.spec.certificate = None;
        settings
    }

    fn set_settings(&mut self, settings: Self::Settings) {
        let certificate = self.spec.certificate.take();
        *self = Self {
            generation: self.generation,
            members_made: self.members_made,
            field_versions: self.field_versions.take(),
            ..settings
        };
        self.spec.certificate = certificate;
    }

    fn subject(&self) -> (ChangedObject, String) {
        (ChangedObject::Service, self.spec.name.clone())
    }

    fn whole_version(&self) -> i64 {
        self.generation.into()
    }

    fn raise_version(&mut self) {
        self.generation = self.generation.saturating_add(1);
    }

    fn rank(&self) -> impl Ord {
        // An older agent gossips a version back without these settings. Ranking them last makes that copy lose, and keeps the
        // order in which that agent ranks the rest.
        let mut rest = Self {
            members_made: 0,
            field_versions: None,
            ..self.clone()
        };
        let newer_settings = [rest.spec.disposable_volumes.take(), rest.spec.public.take()];

        (
            self.generation,
            self.ended,
            serde_json::to_string(&rest).ok(),
            newer_settings,
        )
    }

    fn field_versions(&self) -> Option<&FieldVersions> {
        self.field_versions.as_ref()
    }

    fn set_field_versions(&mut self, versions: FieldVersions) {
        self.field_versions = Some(versions);
    }

    fn absorb(&mut self, earlier: &Self) {
        self.members_made = self.members_made.max(earlier.members_made);
    }
}

impl Service {
    /// Creates a service at its first revision.
    pub fn new(id: Uuid, generation: u32, spec: ServiceSpec) -> Self {
        Self {
            id,
            generation,
            spec,
            ended: false,
            revision: 0,
            before: None,
            went_back: None,
            members_made: 0,
            field_versions: None,
        }
    }

    /// Returns the member spec that undoes the last update. An update that only replaced the image under its name has
    /// none, because the name now stands for the new version.
    pub fn previous_member(&self) -> Option<&InstanceSpec> {
        let previous = &self.before.as_ref()?.member;
        (*previous != self.spec.member).then_some(previous)
    }
}

/// A previous member spec of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceRevision {
    /// Revision number.
    #[serde(default)]
    pub revision: u32,
    /// Spec of each member in that revision.
    pub member: InstanceSpec,
}

/// Status of a service, as seen by one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct ServiceState {
    /// Service ID.
    pub id: Uuid,
    /// Service name.
    pub name: String,
    /// TCP port on which every host serves the service, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub port: Option<u16>,
    /// Whether the port admits clients on the Internet, and not only the LAN.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub public: bool,
    /// Whether the members are stateful.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub keeps_data: bool,
    /// The service's role in a stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub role: Option<RoleState>,
    /// Whether the service uses HTTP.
    pub is_http: bool,
    /// Whether the service uses TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_certificate: bool,
    /// Size limits and autoscaling targets.
    pub scale: ServiceScale,
    /// Schedules that raise the minimum size.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ScalingSchedule>>", optional)]
    #[schema(required = false)]
    pub hours: Vec<ScalingSchedule>,
    /// Prices and budget for members on rented hosts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub rent: Option<ServiceBudget>,
    /// Current members.
    pub members: Vec<ServiceMember>,
    /// Number of requests on this host that are waiting for a member to start.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[ts(as = "Option<u32>", optional)]
    #[schema(required = false)]
    pub waiting: u32,
    /// Scaling history, newest first. Reported only by the host that manages the service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ScalingEvent>>", optional)]
    #[schema(required = false)]
    pub changes: Vec<ScalingEvent>,
    /// Whether there is a previous revision to roll back to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_before: bool,
    /// Why the service was rolled back automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub went_back: Option<ApiError>,
    /// The error that currently affects the service, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// An instance that is a member of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceMember {
    /// Instance ID.
    pub instance: Uuid,
    /// Instance name.
    pub name: String,
    /// ID of the member's host.
    pub machine: Uuid,
    /// Whether the member is healthy. Healthy members get traffic unless they are on standby.
    pub answers: bool,
    /// Whether the member is the primary. Absent unless the service is active/standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub is_primary: Option<bool>,
    /// Requests per minute that this host sends to the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requests_per_min: Option<u32>,
    /// Average time to the start of the member's recent HTTP responses, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub response_ms: Option<u32>,
    /// Monthly cost of the member at its site, according to the service's `rent`.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[ts(as = "Option<u32>", optional)]
    #[schema(required = false)]
    pub cost: u32,
    /// Whether the member belongs to an earlier revision. If so, it will be replaced unless it is stateful.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub outdated: bool,
}
