//! Why an engine did not do what it was told.

use std::io;
use std::path::PathBuf;

use api::{ApiError, EngineKind, ErrorCode};
use uuid::Uuid;

use super::describe;
use super::other_hypervisor::in_the_way;
use crate::files::FileError;

/// Why an engine did not do what it was told.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A program of the engine's cannot be run.
    #[error("cannot run {program}")]
    Spawn {
        /// The engine.
        engine: EngineKind,
        /// The program.
        program: String,
        /// What the system said.
        #[source]
        err: io::Error,
    },
    /// The engine that was asked for cannot run this instance here.
    #[error("{} cannot run it here: {reason}", describe(*engine).name)]
    Unavailable {
        /// The engine.
        engine: EngineKind,
        /// Why not.
        reason: String,
        /// What to do about it.
        remedy: String,
    },
    /// The engine's process ended before its guest could run.
    #[error("{} ended while it was starting ({ending})", describe(*engine).name)]
    Died {
        /// The engine.
        engine: EngineKind,
        /// How it ended.
        ending: String,
        /// The end of what it wrote.
        log: String,
    },
    /// A port of the machine that was asked for is in use.
    #[error("port {port} of the machine is taken; choose another, or leave the choice to the machine")]
    PortTaken {
        /// The port.
        port: u16,
    },
    /// A port of the machine cannot be published.
    #[error("cannot publish the instance's port {guest} on the machine")]
    Port {
        /// The port, as the guest has it.
        guest: u16,
        /// What the system said.
        #[source]
        err: io::Error,
    },
    /// The guest's network did not come up.
    #[error("passt, the guest's network, ended while it was starting ({ending})")]
    Network {
        /// How it ended.
        ending: String,
        /// The end of what it wrote.
        log: String,
    },
    /// The engine did not answer in time.
    #[error("{} did not {operation} within {deadline_ms} ms", describe(*engine).name)]
    TimedOut {
        /// The engine.
        engine: EngineKind,
        /// What it was told.
        operation: &'static str,
        /// How long it had, in ms.
        deadline_ms: u32,
    },
    /// The engine cannot be controlled.
    #[error("cannot {operation} ({})", describe(*engine).name)]
    Control {
        /// The engine.
        engine: EngineKind,
        /// What was attempted.
        operation: &'static str,
        /// What went wrong.
        #[source]
        err: io::Error,
    },
    /// The engine refused what it was told.
    #[error("{} refused to {operation}: {said}", describe(*engine).name)]
    Refused {
        /// The engine.
        engine: EngineKind,
        /// What it was told.
        operation: &'static str,
        /// What it said.
        said: String,
    },
    /// Another guest answers where this one should.
    #[error("the guest behind {} says that it is {found}, not {expected}", path.display())]
    Foreign {
        /// The control socket.
        path: PathBuf,
        /// Whose it should be.
        expected: Uuid,
        /// What it says.
        found: String,
    },
    /// The guest's disk cannot grow: its file system is full.
    #[error(
        "the disk that holds {} is full: the guest is held where it was writing, and goes on by itself once there is room",
        path.display()
    )]
    DiskFull {
        /// Where the guest's disk is.
        path: PathBuf,
    },
    /// The guest runs and has no network.
    #[error(
        "passt, the guest's network, has ended and could not be started again yet: the guest runs and is cut off; restart the instance \
         if this stays"
    )]
    CutOff,
    /// The guest's kernel has given up during its boot, and its engine runs on.
    #[error(
        "the guest's kernel has panicked while it booted; its console says why. Stop it by force, and start it again"
    )]
    Panicked,
    /// The guest runs, and its engine cannot be told anything.
    #[error(
        "the guest cannot be asked to shut down: its engine's control socket is gone, as a cleaner or a logout may take it. Shut it down from \
         inside, or stop it by force, which cuts its power"
    )]
    OutOfReach,
    /// A process holds the guest's lock and cannot be found.
    #[error("a process holds {} and cannot be found", path.display())]
    Hidden {
        /// The lock.
        path: PathBuf,
    },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

impl EngineError {
    /// The error as it crosses the wire.
    pub fn to_api(&self) -> ApiError {
        let mut message = self.to_string();
        if let Some(source) = std::error::Error::source(self) {
            message = format!("{message}: {source}");
        }
        let failed = |message: String| {
            let error = ApiError::new(ErrorCode::EngineFailed, message);
            match self.engine() {
                Some(engine) => error.with("engine", describe(engine).word),
                None => error,
            }
        };
        match self {
            Self::Spawn { err, program, engine } if err.kind() == io::ErrorKind::NotFound => ApiError::new(
                ErrorCode::NoEngine,
                format!("{program} is not installed on this machine"),
            )
            .with("remedy", (describe(*engine).install)(program)),
            Self::Unavailable { remedy, .. } => {
                ApiError::new(ErrorCode::NoEngine, message).with("remedy", remedy.as_str())
            }
            Self::Died { log, .. } | Self::Network { log, .. } => {
                if let Some((who, remedy)) = in_the_way(log) {
                    return failed(format!("{message}: {who}"))
                        .with("log", log.as_str())
                        .with("remedy", remedy);
                }
                let reason = log.lines().last().unwrap_or("it wrote nothing").to_owned();
                failed(format!("{message}: {reason}")).with("log", log.as_str())
            }
            Self::PortTaken { port } => {
                ApiError::new(ErrorCode::PortTaken, message).with("port", u32::from(*port))
            }
            Self::Port { err, .. } if err.kind() == io::ErrorKind::AddrNotAvailable => {
                let remedy = "bring the machine's 127.0.0.1 up: `sudo ip link set lo up`";
                failed(format!("{message}; {remedy}")).with("remedy", remedy)
            }
            Self::Port { err, .. } if err.kind() == io::ErrorKind::PermissionDenied => {
                let remedy = "choose a port of the machine from 1024 on, or leave the choice to it";
                failed(format!("{message}; {remedy}")).with("remedy", remedy)
            }
            Self::TimedOut { deadline_ms, .. } => {
                ApiError::new(ErrorCode::TimedOut, message).with("deadline_ms", *deadline_ms)
            }
            Self::DiskFull { path } => {
                ApiError::new(ErrorCode::DiskFull, message).with("path", path.display().to_string())
            }
            Self::Panicked => ApiError::new(ErrorCode::GuestPanicked, message),
            Self::File(error) => error.to_api(),
            Self::Spawn { .. }
            | Self::Port { .. }
            | Self::Control { .. }
            | Self::Refused { .. }
            | Self::Foreign { .. }
            | Self::CutOff
            | Self::OutOfReach
            | Self::Hidden { .. } => failed(message),
        }
    }

    /// Whether it is the engine itself that did not start a guest, so that another one may: not where what is wrong is the instance's, or
    /// where nobody knows whether its guest lives.
    pub fn is_of_the_engine(&self) -> bool {
        match self {
            Self::Spawn { .. }
            | Self::Unavailable { .. }
            | Self::Died { .. }
            | Self::Network { .. }
            | Self::TimedOut { .. }
            | Self::Control { .. }
            | Self::Refused { .. } => true,
            Self::PortTaken { .. }
            | Self::Port { .. }
            | Self::Foreign { .. }
            | Self::DiskFull { .. }
            | Self::CutOff
            | Self::Panicked
            | Self::OutOfReach
            | Self::Hidden { .. }
            | Self::File(_) => false,
        }
    }

    /// Whether a control socket is gone, or its engine has left it: to ask again will not help.
    pub fn is_out_of_reach(&self) -> bool {
        let gone = [io::ErrorKind::NotFound, io::ErrorKind::ConnectionRefused];
        matches!(self, Self::Control { err, .. } if gone.contains(&err.kind()))
    }

    /// The engine that it is about, where it is about one.
    fn engine(&self) -> Option<EngineKind> {
        match self {
            Self::Spawn { engine, .. }
            | Self::Unavailable { engine, .. }
            | Self::Died { engine, .. }
            | Self::TimedOut { engine, .. }
            | Self::Control { engine, .. }
            | Self::Refused { engine, .. } => Some(*engine),
            Self::Network { .. } | Self::CutOff => Some(EngineKind::Microvm),
            Self::PortTaken { .. }
            | Self::Port { .. }
            | Self::Foreign { .. }
            | Self::DiskFull { .. }
            | Self::Panicked
            | Self::OutOfReach
            | Self::Hidden { .. }
            | Self::File(_) => None,
        }
    }
}
