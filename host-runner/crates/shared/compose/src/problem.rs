//! What a review finds wrong with a project.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;
use ts_rs::TS;

use crate::yaml::Node;

const PROBLEMS_MAX: usize = 100;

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
    MountedFileMissing,
    PortNotForwarded,
    HostNetwork,
    BadMount,
    OutsideFileMissing,
    MemoryPath,
    ExternalNetwork,
    ExternalVolume,
    PrivatePort,
    LanAddressPort,
    SshPort,
    UnknownKey,
    IgnoredKey,
    Undeclared,
}

impl ComposeProblemKind {
    /// Returns whether the project cannot be deployed. What Compose itself will judge is only a warning.
    fn is_error(self) -> bool {
        matches!(
            self,
            Self::Syntax
                | Self::NoServices
                | Self::NoImage
                | Self::OtherComposeFile
                | Self::OutsideFolder
                | Self::MissingFile
                | Self::External
                | Self::BadPort
                | Self::BadMount
        )
    }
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
            is_warning: !kind.is_error(),
        }
    }
}

/// A bounded collection of problems.
#[derive(Debug, Default)]
pub(crate) struct Problems(pub BTreeSet<ComposeProblem>);

impl Problems {
    pub(crate) fn add(&mut self, problem: ComposeProblem) {
        // Warnings must not crowd out an error.
        let limit = if problem.is_warning {
            PROBLEMS_MAX / 2
        } else {
            PROBLEMS_MAX
        };
        if self.0.len() < limit {
            self.0.insert(problem);
        }
    }

    pub(crate) fn report(&mut self, at: &Node, kind: ComposeProblemKind, subject: &str) {
        self.add(ComposeProblem::new(&at.origin.file, at.line, kind, subject));
    }
}

impl fmt::Display for ComposeProblem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        use ComposeProblemKind as Kind;
        let rest = match self.kind {
            Kind::Syntax => "",
            Kind::NoServices => "there is no service to start; list at least one under `services`",
            Kind::NoImage => " has neither `image` nor `build`; add one of them",
            Kind::OtherComposeFile => " leads back to itself, or to too many other files and services",
            Kind::OutsideFolder => {
                " is outside the project's folder; copy it there, or apply a folder above with --set COMPOSE_FILE=PATH"
            }
            Kind::MissingFile => " is missing; put it in the project's folder",
            Kind::HostDevice => {
                " starts without its NVIDIA GPU, unless you install the GPU's driver and container toolkit in the instance"
            }
            Kind::External => " is external, which only Docker Swarm supports; give it a `file`",
            Kind::BadPort => " is not a TCP or UDP port of the instance; write it as 8080:80",
            Kind::TooManyPorts => {
                " exceeds an instance's port forwards, and gets none; give the app a LAN address to reach it"
            }
            Kind::MountedFileMissing => {
                " is missing, so Docker mounts an empty directory; put it in the project's folder"
            }
            Kind::PortNotForwarded => {
                " cannot be reached from outside the instance; to publish it, write it as 8080:80"
            }
            Kind::HostNetwork => {
                " uses the instance's network; give the app a LAN address, or add port forwards to reach it"
            }
            Kind::BadMount => {
                " cannot be mounted; use a path such as ./data or /mnt/media, and check its variables"
            }
            Kind::OutsideFileMissing => {
                " is not in a new instance, so Docker mounts an empty directory; put the file in the project's folder"
            }
            Kind::MemoryPath => " is in the instance's memory, so a restart empties it and no backup has it",
            Kind::ExternalNetwork => " is created for this app alone; containers of other apps are not on it",
            Kind::ExternalVolume => " is created empty, unless this app already has it",
            Kind::PrivatePort => {
                " gets a private port forward, which your network cannot reach until you open it"
            }
            Kind::LanAddressPort => " is open to your network, at the pool's address instead of this one",
            Kind::SshPort => {
                " is published as 2222 or the next free port, because the instance's SSH server has port 22"
            }
            Kind::UnknownKey => {
                " is unknown to Compose 2.26, which will reject the file; correct or remove it"
            }
            Kind::IgnoredKey => " has no effect in Compose 2.26",
            Kind::Undeclared => {
                " is not declared, so Compose will reject the file; add it under its top-level key"
            }
        };
        write!(formatter, "{}:{}: {}{rest}", self.file, self.line, self.subject)
    }
}
