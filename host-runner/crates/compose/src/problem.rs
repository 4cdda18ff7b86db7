//! What a review finds wrong with a project.

use std::fmt;

use serde::Serialize;
use ts_rs::TS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, TS)]
#[serde(rename_all = "snake_case")]
pub enum ComposeProblemKind {
    Syntax,
    NoServices,
    NoImage,
    OtherComposeFile,
    OutsideFolder,
    MissingFile,
    HostDevice,
    External,
    BadPort,
    TooManyPorts,
    // Warnings.
    MountedFileMissing,
    PortNotForwarded,
    HostNetwork,
}

/// Something in a project that cannot work, or that works differently in an app.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, TS)]
pub struct ComposeProblem {
    pub file: String,
    /// Starts at 1.
    pub line: u32,
    pub kind: ComposeProblemKind,
    /// The path, port or name in question, or the parser's message.
    pub subject: String,
    /// Whether the project can be deployed regardless.
    pub is_warning: bool,
}

impl ComposeProblem {
    pub(crate) fn new(file: &str, line: u32, kind: ComposeProblemKind, subject: &str) -> Self {
        Self {
            file: file.to_owned(),
            line,
            kind,
            subject: subject.chars().take(200).collect(),
            is_warning: kind >= ComposeProblemKind::MountedFileMissing,
        }
    }
}

impl fmt::Display for ComposeProblem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        use ComposeProblemKind as Kind;
        let rest = match self.kind {
            Kind::Syntax => "",
            Kind::NoServices => "there is no service to start; list at least one under `services`",
            Kind::NoImage => " has neither `image` nor `build`; add one of them",
            Kind::OtherComposeFile => {
                " reads another Compose file; merge them with `docker compose config --no-path-resolution`"
            }
            Kind::OutsideFolder => {
                " is outside the project's folder; use a relative path such as ./data, or a named volume"
            }
            Kind::MissingFile => " is missing; put it in the project's folder",
            Kind::HostDevice => " needs a device of the host, which the instance does not have; remove it",
            Kind::External => " is external, but each app has a Docker Engine of its own; remove `external`",
            Kind::BadPort => " is not a TCP or UDP port of the instance; write it as 8080:80",
            Kind::TooManyPorts => {
                " exceeds an instance's port forwards; use `network_mode: host` and a LAN interface instead"
            }
            Kind::MountedFileMissing => {
                " is missing, so Docker mounts an empty directory; put it in the project's folder"
            }
            Kind::PortNotForwarded => {
                " cannot be reached from outside the instance; to publish it, write it as 8080:80"
            }
            Kind::HostNetwork => {
                " uses the instance's network; add port forwards or a LAN interface to reach it"
            }
        };
        write!(formatter, "{}:{}: {}{rest}", self.file, self.line, self.subject)
    }
}
