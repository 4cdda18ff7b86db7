use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use ts_rs::TS;
use utoipa::ToSchema;
use uuid::Uuid;

use super::instance::is_zero;
use super::{Bounds, InstanceSpec, Role, RoleState, Timestamp};
use crate::ApiError;

/// The most services that a pool has.
pub const SERVICES_MAX: usize = 100;
/// How many members a service has at most; one whose least is none has none while nobody asks for it.
pub const SERVICE_MEMBERS: Bounds = Bounds { min: 1, max: 50 };
/// The most busy hours that a service has.
pub const BUSY_HOURS_MAX: usize = 24;
/// The most sites that have a price for one service.
pub const RENTED_SITES_MAX: usize = 4;
/// From how busy its members' processors are on it grows, in percent.
pub const SERVICE_CPU_PERCENT: Bounds = Bounds { min: 10, max: 95 };
/// After how many seconds without a request a service sleeps that may.
pub const SERVICE_SLEEPS_AFTER_S: Bounds = Bounds { min: 10, max: 86_400 };
/// The same where nobody says so.
pub const SERVICE_SLEEPS_AFTER_S_DEFAULT: u32 = 300;
/// From how many requests a second for each member on it grows.
pub const SERVICE_REQUESTS_PER_S: Bounds = Bounds { min: 1, max: 100_000 };

/// Instances that are alike and share their work: whoever asks any machine of the pool at the service's port reaches one of them. Unless they keep data, each can
/// be replaced at any time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceSpec {
    /// Its name, as an instance's; its members are called `web-1`, `web-2` and so on.
    pub name: String,
    /// The TCP port at which each machine answers for it; absent for one that only other instances use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub port: Option<u16>,
    /// The one at which its members do.
    pub member_port: u16,
    /// What a member is asked for by HTTP, such as `/`: one that does not answer well gets no work. Absent for what is no HTTP: then it is enough that it takes connections.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_path: Option<String>,
    /// The port at which members are asked that, where what they serve is no HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub check_port: Option<u16>,
    /// What members are asked for beside `check_path`, where one of them has all the work: the one that answers well. The others stand by.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub primary_path: Option<String>,
    /// Whether what is on its members' disks matters. Their number is fixed then, they keep their names, and none is replaced until somebody deletes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub keeps_data: bool,
    /// Its place in a stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub role: Option<Role>,
    /// Whether whoever was answered by a member stays with it as long as it answers, for programs that keep a login or a basket in their memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub sticky: bool,
    /// For TLS at its port: its certificate, those above it, and their key, as PEM. Absent speaks plainly. Members are always asked plainly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub certificate: Option<String>,
    /// What it makes of the sites at which machines stand.
    #[serde(default, skip_serializing_if = "ServiceSites::is_indifferent")]
    #[ts(as = "Option<ServiceSites>", optional)]
    #[schema(required = false)]
    pub sites: ServiceSites,
    /// What its members cost on rented machines, and may; absent where no machine costs anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub rent: Option<ServiceRent>,
    /// How many members there are.
    pub scale: ServiceScale,
    /// When there are more members than that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<BusyHours>>", optional)]
    #[schema(required = false)]
    pub hours: Vec<BusyHours>,
    /// What each member is. Its name and its group are the service's; its affinities count before that members are apart, soft ones as long as there is room.
    pub member: InstanceSpec,
}

impl ServiceSpec {
    /// The least that a service can be: so many members that take connections at a port. Whatever else there is has its default.
    pub fn new(name: impl Into<String>, member: InstanceSpec, member_port: u16, scale: ServiceScale) -> Self {
        Self {
            name: name.into(),
            port: None,
            member_port,
            check_path: None,
            check_port: None,
            primary_path: None,
            keeps_data: false,
            role: None,
            sticky: false,
            certificate: None,
            sites: ServiceSites::default(),
            rent: None,
            scale,
            hours: Vec::new(),
            member,
        }
    }

    /// Whether what it serves is HTTP.
    pub fn is_http(&self) -> bool {
        self.check_path.is_some() && self.check_port.is_none()
    }

    /// What one member costs on a machine at this site, or at none.
    pub fn price_at(&self, site: Option<&str>) -> u32 {
        let price = self
            .rent
            .as_ref()
            .zip(site)
            .and_then(|(rent, site)| rent.prices.get(site));
        price.copied().unwrap_or(0)
    }

    /// What its member with this number is called, from 1.
    pub fn member_name(&self, number: u32) -> String {
        format!("{}-{number}", self.name)
    }
}

/// What a service makes of the sites at which machines stand.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(default)]
pub struct ServiceSites {
    /// Whether each new member goes to a site with the fewest, as far as there is room.
    pub spread: bool,
    /// Whether each machine gives work to members at other sites only while none at its own answers.
    pub nearest_first: bool,
}

impl ServiceSites {
    /// Whether all sites are the same to it.
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it so")]
    fn is_indifferent(&self) -> bool {
        *self == Self::default()
    }
}

/// What may run on rented machines. Each new member goes where it costs least, and none is made that would cost too much.
///
/// Amounts are for a month, in hundredths of any one currency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceRent {
    /// What one member costs at each site whose machines are rented, by the site's name. Elsewhere it costs nothing.
    pub prices: BTreeMap<String, u32>,
    /// What all members may cost together; with 0 none runs at those sites.
    pub cost_max: u32,
}

/// Hours at which a service has more members than usual.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct BusyHours {
    /// On which days, from 1 for Monday to 7; none of them means every day.
    #[serde(default)]
    #[schema(required = false)]
    pub days: Vec<u32>,
    /// From when on, such as `08:00`.
    pub from: String,
    /// Until when; an earlier time is that of the next day.
    pub until: String,
    /// By whose clock, such as `Europe/Berlin`; absent for that of the machine that sees to the service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub time_zone: Option<String>,
    /// At least so many members.
    pub members_min: u32,
}

/// How many members a service has. Body of `PATCH /v1/services/{id}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceScale {
    /// At least so many. With 0 it sleeps while nobody asks for it: it has no members then, and whoever asks next waits until one has started.
    pub members_min: u32,
    /// At most so many; the same for a number that stays. So many there are of a service that may sleep, while it does not, where nothing below says how many it takes.
    pub members_max: u32,
    /// How busy its members' processors are to be, in percent: above that there will be more of them, and fewer where those that stay would be below. Absent leaves the number at
    /// its least.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cpu_percent: Option<u32>,
    /// How many requests a second each member is to answer: with more there will be as many members as that takes, and fewer where those that stay can do it. With both of these,
    /// whichever asks for more counts. Connections, for what is no HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requests_per_s: Option<u32>,
    /// After how many seconds without a request it sleeps, where its least is 0; absent is 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub sleeps_after_s: Option<u32>,
}

impl ServiceScale {
    /// Between so many members, whatever they have to do.
    pub fn of(members_min: u32, members_max: u32) -> Self {
        Self {
            members_min,
            members_max,
            cpu_percent: None,
            requests_per_s: None,
            sleeps_after_s: None,
        }
    }
}

/// A service got another number of members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceChange {
    /// When.
    pub at: Timestamp,
    /// How many it was to have before.
    pub from: u32,
    /// How many it is to have since then.
    pub to: u32,
    /// Why.
    pub why: ServiceChangeReason,
    /// How busy its members' processors were then, in percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub cpu_percent: Option<u32>,
    /// How many requests a second they got then, all together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requests_per_s: Option<u32>,
}

/// Why a service has another number of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[serde(rename_all = "snake_case")]
pub enum ServiceChangeReason {
    /// Somebody has set it so.
    Set,
    /// Its members had more to do than they are to.
    Busy,
    /// Fewer can do it.
    Idle,
    /// Busy hours have begun.
    Hours,
    /// It was busy at this time on other days.
    Foreseen,
    /// Somebody has asked for it while it slept.
    Woken,
    /// Nobody has asked for it.
    Asleep,
    /// One that this version does not know.
    #[serde(other)]
    Unknown,
}

/// Body of `PUT /v1/services/{id}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SetService {
    /// Grows by one with each change.
    pub generation: u32,
    /// What it is to be.
    pub spec: ServiceSpec,
}

/// A service, as all machines of a pool know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Service {
    /// Its id.
    pub id: Uuid,
    /// Of two that differ the greater one counts.
    pub generation: u32,
    /// What it is.
    pub spec: ServiceSpec,
    /// Whether it was ended: its members go, and it stays on the list so that nobody brings it back by mistake.
    #[serde(default)]
    pub ended: bool,
    /// Which revision of its members `spec` has; absent for the first. Members of another one are replaced, one after the other.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(required = false)]
    pub revision: u32,
    /// What its members were before. They are that again where a new one fails or does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Box<ServiceRevision>>,
    /// Why it went back to what it was before by itself; absent once somebody has changed it since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub went_back: Option<ApiError>,
    /// The highest number that one of its members has had, where they keep data: such a one may be on a machine that is silent. It grows within a generation.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schema(required = false)]
    pub members_made: u32,
}

impl Service {
    /// One whose members have always been what they are.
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
        }
    }
}

/// What the members of a service were.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServiceRevision {
    /// The revision's number.
    #[serde(default)]
    pub revision: u32,
    /// What each member was.
    pub member: InstanceSpec,
}

/// How a service is, as one machine sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
#[expect(clippy::struct_excessive_bools, reason = "each says something else")]
pub struct ServiceState {
    /// Its id.
    pub id: Uuid,
    /// Its name.
    pub name: String,
    /// The port at which each machine answers for it; absent where there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub port: Option<u16>,
    /// Whether what is on its members' disks matters.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub keeps_data: bool,
    /// Its place in a stack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub role: Option<RoleState>,
    /// Whether it speaks HTTP.
    pub is_http: bool,
    /// Whether it speaks TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_certificate: bool,
    /// How many members it has.
    pub scale: ServiceScale,
    /// When there are more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<BusyHours>>", optional)]
    #[schema(required = false)]
    pub hours: Vec<BusyHours>,
    /// What its members cost on rented machines, and may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub rent: Option<ServiceRent>,
    /// Those that there are.
    pub members: Vec<ServiceMember>,
    /// How many requests wait on this machine until a member has started.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[ts(as = "Option<u32>", optional)]
    #[schema(required = false)]
    pub waiting: u32,
    /// When it got more or fewer members, and why, the last first. Only the machine tells it that sees to them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[ts(as = "Option<Vec<ServiceChange>>", optional)]
    #[schema(required = false)]
    pub changes: Vec<ServiceChange>,
    /// Whether its members were something else before, which they can be again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub has_before: bool,
    /// Why it went back to that by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub went_back: Option<ApiError>,
    /// What stands in the way; absent where nothing does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub problem: Option<ApiError>,
}

/// An instance that works for a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TS)]
pub struct ServiceMember {
    /// The instance.
    pub instance: Uuid,
    /// Its name.
    pub name: String,
    /// The machine that it is on, by its agent's id.
    pub machine: Uuid,
    /// Whether it answers, and so gets work unless it stands by.
    pub answers: bool,
    /// Whether it is the one that has all the work; absent in a service whose members share it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub is_primary: Option<bool>,
    /// How many requests a minute this machine gives it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub requests_per_min: Option<u32>,
    /// How long it took to begin its last answers by HTTP, on average, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[ts(optional)]
    pub response_ms: Option<u32>,
    /// What it costs a month where it is, by its service's `rent`.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[ts(as = "Option<u32>", optional)]
    #[schema(required = false)]
    pub cost: u32,
    /// Whether it is of an earlier revision. It is going to be replaced then, unless it keeps data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[ts(as = "Option<bool>", optional)]
    #[schema(required = false)]
    pub outdated: bool,
}
