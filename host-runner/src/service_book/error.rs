use std::io;

use api::{
    ApiError, BUSY_HOURS_MAX, ErrorCode, SERVICE_CPU_PERCENT, SERVICE_MEMBERS, SERVICE_REQUESTS_PER_S,
    SERVICES_MAX,
};

use crate::files::FileError;
use crate::spec_rules::RuleBroken;

/// Why a service is not as it was asked for.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// A name, or what its members are to be, breaks a rule.
    #[error(transparent)]
    Rule(#[from] RuleBroken),
    /// A number is out of its range.
    #[error("{field} is {min} to {max}, and not {given}")]
    Range {
        /// Which.
        field: &'static str,
        /// What was given.
        given: u32,
        /// The least.
        min: u32,
        /// The most.
        max: u32,
    },
    /// What members are asked for cannot be a path.
    #[error("{field} begins with / and has no spaces, quotes, # or \\; at most 200 characters")]
    Path {
        /// Which.
        field: &'static str,
    },
    /// Something does not go with the rest.
    #[error("{rule}")]
    Unfit {
        /// What.
        field: &'static str,
        /// The rule.
        rule: &'static str,
    },
    /// A role of a stack breaks a rule.
    #[error("the role {role}: {rule}")]
    Role {
        /// Its name.
        role: String,
        /// The rule.
        rule: &'static str,
    },
    /// A name that a stack takes is somebody else's.
    #[error(
        "{name} is the name of a service, or of a group with instances in it; call the stack something else"
    )]
    NameTaken {
        /// The name.
        name: String,
    },
    /// The members of a stack could not reach each other.
    #[error(
        "instances have no addresses on this machine, so the members of a stack could not reach each other"
    )]
    NoPoolNetwork,
    /// No machine can take a member of a stack.
    #[error("{}", .0.message)]
    NoRoom(Box<ApiError>),
    /// Hours are none.
    #[error(
        "hours are from and until such as 08:00, on days from 1 to 7, and at most {BUSY_HOURS_MAX} of them"
    )]
    Hours,
    /// Nobody knows this time zone.
    #[error("{given} is no time zone; one is such as Europe/Berlin")]
    TimeZone {
        /// What was given.
        given: String,
    },
    /// There are too many.
    #[error("a pool has at most {SERVICES_MAX} services")]
    TooMany,
    /// Somebody else has changed it.
    #[error("generation {given} is not newer than {held}, which this machine holds")]
    Stale {
        /// What this machine holds.
        held: u32,
        /// What was given.
        given: u32,
    },
    /// All its members answer at the same ports, and either keep data or do not.
    #[error(
        "the ports of its members, and whether they keep data, stay as they are: make another service, and end this one"
    )]
    Fixed,
    /// There is no such service.
    #[error("the pool has no such service")]
    NotFound,
    /// Its port is another service's, or an instance's.
    #[error("port {port} is that of {holder}")]
    PortOfOther {
        /// The port.
        port: u16,
        /// Whose it is.
        holder: String,
    },
    /// Another program has its port.
    #[error("another program on this machine has port {port}")]
    PortTaken {
        /// The port.
        port: u16,
    },
    /// Another program has the port on an IPv6 address.
    #[error(
        "another program on this host uses port {port} on IPv6, so the service listens on IPv4 only; stop that program or choose another port"
    )]
    Ipv6PortTaken {
        /// The port.
        port: u16,
    },
    /// Nothing spreads its work here.
    #[error("haproxy does not work here: {said}")]
    NoBalancer {
        /// Why.
        said: String,
    },
    /// The address that moves between machines is not this one's to have.
    #[error("keepalived does not work here, which moves the address of all machines: {said}")]
    NoAddress {
        /// Why.
        said: String,
    },
    /// A machine that may be no member any more finds it taken.
    #[error("another machine has the pool's address, and this one hears none of the pool's machines")]
    AddressElsewhere,
    /// It does not start.
    #[error("haproxy does not start")]
    Start(#[source] io::Error),
    /// The certificate cannot be served.
    #[error("cannot use the TLS certificate: {why}")]
    Certificate {
        /// What is wrong with it.
        why: String,
    },
    /// A file cannot be read or written.
    #[error(transparent)]
    File(FileError),
}

impl ServiceError {
    /// The planner's refusal.
    pub fn no_room(refusal: ApiError) -> Self {
        Self::NoRoom(Box::new(refusal))
    }

    /// Whether a number of members is one.
    pub fn members(given: u32) -> Self {
        Self::Range {
            field: "members_min",
            given,
            min: SERVICE_MEMBERS.min,
            max: SERVICE_MEMBERS.max,
        }
    }

    /// Whether a share of processors is one.
    pub fn cpu(given: u32) -> Self {
        Self::Range {
            field: "cpu_percent",
            given,
            min: SERVICE_CPU_PERCENT.min,
            max: SERVICE_CPU_PERCENT.max,
        }
    }

    /// Whether a number of requests is one.
    pub fn requests(given: u32) -> Self {
        Self::Range {
            field: "requests_per_s",
            given,
            min: SERVICE_REQUESTS_PER_S.min,
            max: SERVICE_REQUESTS_PER_S.max,
        }
    }

    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let error = |code| ApiError::new(code, self.to_string());
        match self {
            Self::Rule(broken) => broken.to_api(),
            Self::File(error) => error.to_api(),
            Self::Certificate { why } => error(ErrorCode::MalformedRequest)
                .with("field", "certificate")
                .with("why", "unusable_certificate")
                .with("reason", why.as_str()),
            Self::Range {
                field,
                given,
                min,
                max,
            } => error(ErrorCode::OutOfRange)
                .with("field", *field)
                .with("value", *given)
                .with("min", *min)
                .with("max", *max),
            Self::Hours => error(ErrorCode::OutOfRange).with("field", "hours"),
            Self::TimeZone { .. } => error(ErrorCode::OutOfRange).with("field", "hours.time_zone"),
            Self::Path { field } => error(ErrorCode::OutOfRange).with("field", *field),
            Self::Unfit { field, .. } => error(ErrorCode::MalformedRequest).with("field", *field),
            Self::Role { .. } => error(ErrorCode::MalformedRequest).with("field", "roles"),
            Self::NameTaken { name } => error(ErrorCode::NameTaken).with("name", name.as_str()),
            Self::NoPoolNetwork => error(ErrorCode::NoNetwork).with("why", "stack").with(
                "remedy",
                "choose a machine whose agent is its own service, or install the package millpond-agent here",
            ),
            Self::NoRoom(refusal) => ApiError::clone(refusal),
            Self::TooMany | Self::Fixed => error(ErrorCode::WrongState),
            Self::Stale { held, given } => error(ErrorCode::StaleGeneration)
                .with("held", *held)
                .with("given", *given),
            Self::NotFound => error(ErrorCode::InstanceNotFound),
            Self::PortOfOther { port, .. } | Self::PortTaken { port } => {
                error(ErrorCode::PortTaken).with("port", u32::from(*port))
            }
            Self::Ipv6PortTaken { port } => error(ErrorCode::PortTaken)
                .with("port", u32::from(*port))
                .with("why", "ipv6"),
            Self::NoBalancer { .. } | Self::NoAddress { .. } | Self::AddressElsewhere | Self::Start(_) => {
                error(ErrorCode::Internal)
            }
        }
    }
}
