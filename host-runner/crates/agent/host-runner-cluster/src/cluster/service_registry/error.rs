//! Errors of service operations and their mapping to API errors.

use std::io;

use api::{
    ApiError, ErrorCode, SCALING_SCHEDULES_MAX, SERVICE_CPU_PERCENT, SERVICE_MEMBERS, SERVICE_REQUESTS_PER_S,
    SERVICES_MAX,
};

use crate::state::validation::ValidationError;
use crate::sys::fs::FileError;

/// Why a service cannot be created, changed or served.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// A name or the member spec is invalid.
    #[error(transparent)]
    Validation(#[from] ValidationError),
    #[error("{field} must be between {min} and {max}, not {given}")]
    OutOfRange {
        field: &'static str,
        given: u32,
        min: u32,
        max: u32,
    },
    /// A health check path is malformed.
    #[error(
        "{field} must start with / and have at most 200 ASCII characters, without spaces, quotes, #, $ or \\"
    )]
    InvalidPath { field: &'static str },
    /// A field breaks a rule that involves other fields or the pool.
    #[error("{rule}")]
    InvalidSpec { field: &'static str, rule: &'static str },
    /// The members of a stateless service would have a container volume.
    #[error(
        "the volume {path} would be deleted with its member at every update, failure or scale-in; create a stateful service (--stateful, keeps_data), or accept that (--disposable-volumes, disposable_volumes)"
    )]
    StatelessVolume { path: String },
    /// A role of a stack is invalid.
    #[error("invalid role {role}: {rule}")]
    InvalidRole { role: String, rule: &'static str },
    /// A stack's template lacks a role whose deletion was not requested.
    #[error(
        "cannot update the stack: the template lacks its role {role}; add the role, or list it in delete_roles to delete it with its members"
    )]
    OmittedRole { role: String },
    /// The name of a service or a stack is in use.
    #[error("the name {name} is already used by a service or an instance group; choose another name")]
    NameTaken { name: String },
    #[error(
        "cannot deploy a stack: instances on this host have no addresses of their own, so its members could not reach each other"
    )]
    NoPoolNetwork,
    /// No host can take a member of a stack.
    #[error("{}", .0.message)]
    Unschedulable(Box<ApiError>),
    /// The pool's records did not take a change of the certificate.
    #[error("{}", .0.message)]
    CertificateNotStored(Box<ApiError>),
    #[error(
        "invalid scaling schedule: from and until must be different times such as 08:00, days must be 1 to 7, and at most {SCALING_SCHEDULES_MAX} schedules are allowed"
    )]
    InvalidSchedule,
    #[error("unknown time zone {given}; use a name such as Europe/Berlin")]
    UnknownTimeZone { given: String },
    #[error("a pool can have at most {SERVICES_MAX} services")]
    TooManyServices,
    /// The service was changed concurrently.
    #[error("generation {given} is not newer than generation {current} on this host")]
    StaleGeneration { current: u32, given: u32 },
    /// All members of a service must agree on their ports and on being stateful.
    #[error(
        "cannot change member_port, check_port or keeps_data of an existing service; create a new service and delete this one"
    )]
    ImmutableField,
    #[error("service not found")]
    NotFound,
    /// The port belongs to another service or to an instance.
    #[error("port {port} is already used by {owner}")]
    PortAssigned { port: u16, owner: String },
    #[error("port {port} is in use by another program on this host")]
    PortInUse { port: u16 },
    #[error(
        "another program on this host uses port {port} on IPv6, so the service listens on IPv4 only; stop that program or choose another port"
    )]
    Ipv6PortInUse { port: u16 },
    /// HAProxy cannot be installed, does not respond, or rejects its configuration.
    #[error("the load balancer (HAProxy) does not work on this host: {reason}")]
    LoadBalancerFailed { reason: String },
    /// keepalived cannot be installed, or exits at startup.
    #[error("cannot manage the virtual IP: keepalived does not work on this host: {reason}")]
    VirtualIpFailed { reason: String },
    /// The virtual IP is in use, and this host may have been removed from the pool.
    #[error("cannot claim the virtual IP: another host has it, and no other host of the pool is reachable")]
    VirtualIpInUse,
    #[error("cannot claim the virtual IP until the other hosts confirm that this one is still in the pool")]
    MembershipPending,
    #[error("cannot claim the virtual IP: {reason}")]
    NotAMember { reason: String },
    #[error("cannot start HAProxy or keepalived")]
    Spawn(#[source] io::Error),
    #[error("cannot use the TLS certificate: {reason}")]
    UnusableCertificate { reason: String },
    #[error(transparent)]
    File(FileError),
}

impl ServiceError {
    /// Wraps a refusal from the planner.
    pub fn unschedulable(refusal: ApiError) -> Self {
        Self::Unschedulable(Box::new(refusal))
    }

    pub fn members_out_of_range(given: u32) -> Self {
        Self::OutOfRange {
            field: "members_min",
            given,
            min: SERVICE_MEMBERS.min,
            max: SERVICE_MEMBERS.max,
        }
    }

    pub fn cpu_target_out_of_range(given: u32) -> Self {
        Self::OutOfRange {
            field: "cpu_percent",
            given,
            min: SERVICE_CPU_PERCENT.min,
            max: SERVICE_CPU_PERCENT.max,
        }
    }

    pub fn request_target_out_of_range(given: u32) -> Self {
        Self::OutOfRange {
            field: "requests_per_s",
            given,
            min: SERVICE_REQUESTS_PER_S.min,
            max: SERVICE_REQUESTS_PER_S.max,
        }
    }

    /// Converts the error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let error = |code| ApiError::new(code, self.to_string());
        match self {
            Self::Validation(invalid) => invalid.to_api(),
            Self::File(error) => error.to_api(),
            Self::UnusableCertificate { reason } => error(ErrorCode::MalformedRequest)
                .with("field", "certificate")
                .with("why", "unusable_certificate")
                .with("reason", reason.as_str()),
            Self::OutOfRange {
                field,
                given,
                min,
                max,
            } => error(ErrorCode::OutOfRange)
                .with("field", *field)
                .with("value", *given)
                .with("min", *min)
                .with("max", *max),
            Self::InvalidSchedule => error(ErrorCode::OutOfRange).with("field", "hours"),
            Self::UnknownTimeZone { .. } => error(ErrorCode::OutOfRange).with("field", "hours.time_zone"),
            Self::InvalidPath { field } => error(ErrorCode::OutOfRange).with("field", *field),
            Self::InvalidSpec { field, .. } => error(ErrorCode::MalformedRequest).with("field", *field),
            Self::StatelessVolume { path } => error(ErrorCode::ConflictingSpec)
                .with("why", "stateless_volume")
                .with("path", path.as_str()),
            Self::OmittedRole { role } => error(ErrorCode::ConflictingSpec)
                .with("why", "omitted_role")
                .with("role", role.as_str()),
            Self::InvalidRole { .. } => error(ErrorCode::MalformedRequest).with("field", "roles"),
            Self::NameTaken { name } => error(ErrorCode::NameTaken).with("name", name.as_str()),
            Self::NoPoolNetwork => error(ErrorCode::NoNetwork).with("why", "stack").with(
                "remedy",
                "choose a host whose agent runs as a system service, or install the millpond-agent package on this host",
            ),
            Self::Unschedulable(cause) | Self::CertificateNotStored(cause) => ApiError::clone(cause),
            Self::TooManyServices | Self::ImmutableField => error(ErrorCode::WrongState),
            Self::StaleGeneration { current, given } => error(ErrorCode::StaleGeneration)
                .with("held", *current)
                .with("given", *given),
            Self::NotFound => error(ErrorCode::InstanceNotFound),
            Self::PortAssigned { port, .. } | Self::PortInUse { port } => {
                error(ErrorCode::PortTaken).with("port", u32::from(*port))
            }
            Self::Ipv6PortInUse { port } => error(ErrorCode::PortTaken)
                .with("port", u32::from(*port))
                .with("why", "ipv6"),
            Self::LoadBalancerFailed { .. } | Self::VirtualIpFailed { .. } | Self::VirtualIpInUse
            | Self::MembershipPending | Self::NotAMember { .. } | Self::Spawn(_) => {
                error(ErrorCode::Internal)
            }
        }
    }
}
