//! Why a request about a lab is refused.

use api::{ApiError, ErrorCode, Mib};
use uuid::Uuid;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LabError {
    #[error("the lab file has a mistake: {0}")]
    InvalidFile(String),
    #[error("cannot save the group as a lab: {0}")]
    UnfitGroup(String),
    #[error("cannot save the group as a lab while {0} is running; stop its instances first")]
    GroupRunning(String),
    #[error("the pool has no lab named {0}")]
    NoSuchLab(String),
    #[error("the pool has no class named {0} with a student whose access has not ended")]
    NoSuchClass(String),
    #[error("no user has the ID {0}")]
    NoSuchUser(Uuid),
    #[error("{0} is a built-in lab, which cannot be replaced or deleted; give yours another name")]
    BuiltIn(String),
    #[error("a lab named {0} exists; delete it, or choose another name")]
    LabExists(String),
    #[error("class {class} has the lab {lab}; end it there first")]
    InUse { lab: String, class: String },
    #[error("the student's class has no lab")]
    NotAssigned,
    #[error("the student's access has ended; change the end date first")]
    AccessEnded,
    #[error("the lab is being built or checked; try again when that has ended")]
    Busy,
    #[error("{0} is on a host that does not respond, and that must be switched on first")]
    HostOff(String),
    #[error(
        "two instances are named {0}, as when hosts that were on at different times each made a copy; delete one, or reset the lab"
    )]
    DuplicateInstance(String),
    #[error("no host can run labs, which need pool networking")]
    NoFitHost,
    #[error(
        "image {0} cannot run a lab's scripts; it needs a boot loader, or must be Tiny Linux as built by release 0.4.0 or later"
    )]
    UnfitImage(String),
    #[error(
        "image {image} needs {memory_min} of memory and a disk of {disk_min}; raise `memory_mib` or `disk_mib` in the lab's file"
    )]
    RoleTooSmall {
        image: String,
        memory_min: Mib,
        disk_min: Mib,
    },
    #[error("no host that is on has the image {0}; add it, or correct its name in the lab's file")]
    MissingImage(String),
    #[error("the lab has no instance named {0}; create the missing instances first")]
    NoSuchNode(String),
    #[error("the lab has no network named {0}")]
    NoSuchNetwork(String),
    #[error("{0} has no such interface on one of the lab's networks")]
    NoSuchInterface(String),
    #[error("an instance is attached to the network {0}")]
    NetworkInUse(String),
    #[error("the name {0} is in use; choose another, or rename or delete what has it")]
    NameTaken(String),
    #[error(
        "a name must have 1 to 24 characters of a-z, 0-9 and -, and start and end with a letter or digit"
    )]
    InvalidName,
    #[error("this lab allows {limit} added {what}")]
    TooManyExtras { what: &'static str, limit: u32 },
    #[error("timed out while waiting for {0}; try again")]
    TimedOut(String),
}

pub fn is_host_off(error: &ApiError) -> bool {
    error
        .details
        .get("why")
        .is_some_and(|why| *why == "lab.host_off".into())
}

impl From<LabError> for ApiError {
    fn from(error: LabError) -> Self {
        let (code, why) = match &error {
            LabError::InvalidFile(_) => (ErrorCode::MalformedRequest, "invalid_file"),
            LabError::UnfitGroup(_) => (ErrorCode::MalformedRequest, "unfit_group"),
            LabError::GroupRunning(_) => (ErrorCode::WrongState, "group_running"),
            LabError::NoSuchLab(_) => (ErrorCode::LabNotFound, "no_lab"),
            LabError::NoSuchClass(_) => (ErrorCode::LabNotFound, "no_class"),
            LabError::NoSuchUser(_) => (ErrorCode::UserNotFound, "no_user"),
            LabError::BuiltIn(_) => (ErrorCode::NameTaken, "built_in"),
            LabError::LabExists(_) | LabError::NameTaken(_) => (ErrorCode::NameTaken, "name_taken"),
            LabError::InUse { .. } => (ErrorCode::WrongState, "in_use"),
            LabError::NotAssigned => (ErrorCode::WrongState, "not_assigned"),
            LabError::AccessEnded => (ErrorCode::WrongState, "access_ended"),
            LabError::Busy => (ErrorCode::WrongState, "busy"),
            LabError::HostOff(_) => (ErrorCode::WrongState, "host_off"),
            LabError::DuplicateInstance(_) => (ErrorCode::WrongState, "duplicate"),
            LabError::NoFitHost => (ErrorCode::NoNetwork, "no_fit_host"),
            LabError::UnfitImage(_) => (ErrorCode::WrongState, "unfit_image"),
            LabError::RoleTooSmall { .. } => (ErrorCode::OutOfRange, "role_too_small"),
            LabError::MissingImage(_) => (ErrorCode::ImageNotFound, "missing_image"),
            LabError::NoSuchNode(_) => (ErrorCode::InstanceNotFound, "no_node"),
            LabError::NoSuchNetwork(_) | LabError::NoSuchInterface(_) => {
                (ErrorCode::OutOfRange, "no_network")
            }
            LabError::NetworkInUse(_) => (ErrorCode::WrongState, "network_in_use"),
            LabError::InvalidName => (ErrorCode::InvalidName, "invalid_name"),
            LabError::TooManyExtras { .. } => (ErrorCode::QuotaExceeded, "too_many_extras"),
            LabError::TimedOut(_) => (ErrorCode::TimedOut, "timed_out"),
        };

        let converted = Self::new(code, error.to_string()).with("why", format!("lab.{why}"));
        match error {
            LabError::InvalidFile(reason) | LabError::UnfitGroup(reason) => converted.with("reason", reason),
            LabError::GroupRunning(name)
            | LabError::BuiltIn(name)
            | LabError::LabExists(name)
            | LabError::NameTaken(name)
            | LabError::HostOff(name)
            | LabError::DuplicateInstance(name)
            | LabError::UnfitImage(name)
            | LabError::MissingImage(name)
            | LabError::InUse { class: name, .. } => converted.with("name", name),
            LabError::RoleTooSmall {
                image,
                memory_min,
                disk_min,
            } => converted
                .with("name", image)
                .with("memory_mib", memory_min.0)
                .with("disk_mib", disk_min.0),
            _ => converted,
        }
    }
}
