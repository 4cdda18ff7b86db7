//! Early-boot identity handshake, which lets many guests start from one saved state.
//!
//! The guest stops early in boot, before it probes any virtio device, and requests its identity. Up to that
//! point it is generic, so its state can be saved and cloned into VMs that each have their own devices.
//!
//! ```text
//! guest                           VMM
//! writes 1 to the doorbell   -->  saves the state, if configured (clones start here)
//! polls the identity record  <--  writes "millpond NAME SEED\n" and a new generation ID
//! reseeds the kernel RNG
//! probes its devices
//! writes 2 to the doorbell   -->  considers the restored state good
//! ```
//!
//! The identity record and the VM generation ID are in guest memory, so snapshots need no extra state.
//!
//! Threat: every clone can read whatever one guest left in a saved state. The state is therefore not saved if
//! the guest has accessed a device or received console input. Its memory then derives only from the kernel
//! and initrd, which the clones would boot anyway. A state that exceeds the size limit is not saved either.
//! The file is closed before the guest receives its identity.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use microvm_api::{ExitReason, IdentityHandshakeConfig, RunState, SavedState};

use crate::error_chain::format_error_chain;
use crate::identity_record::IdentityError;
use crate::log::log_line;
use crate::snapshot::{self, PageRun, SaveError};
use crate::vm::Vm;

/// How long a restored guest may run without acknowledging its identity. It normally needs less than a
/// second.
const ACK_TIMEOUT: Duration = Duration::from_secs(30);

/// Reasons the state was not saved. None of them stops the guest.
#[derive(Debug, thiserror::Error)]
enum SaveStateError {
    #[error("cannot open {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("another VMM is saving it or has already saved it")]
    AlreadyClaimed,
    #[error("the guest has already accessed a device or received console input")]
    NotPristine,
    #[error("the guest uses more than {mib_max} MiB of memory")]
    TooLarge { mib_max: u32 },
    #[error(transparent)]
    Snapshot(#[from] SaveError),
}

/// Progress of the handshake.
#[derive(Debug)]
enum HandshakeStage {
    /// The guest is booting and has not requested its identity yet.
    Booting { name: String, save: Option<SaveTarget> },
    /// The guest was restored with its identity and has not acknowledged it yet. `deadline` is set while the
    /// VM runs.
    AwaitingAck { deadline: Option<Instant> },
    /// The handshake is complete or not configured.
    Done,
}

/// Destination of a saved state.
#[derive(Debug)]
struct SaveTarget {
    /// Initially empty, and locked while open.
    file: File,
    mib_max: u32,
}

/// The VMM's side of the handshake, run by the state driver.
#[derive(Debug)]
pub struct IdentityHandshake {
    stage: HandshakeStage,
}

impl IdentityHandshake {
    /// Creates the handshake from its configuration. Opens the state file now, because the sandbox prevents
    /// that later.
    pub fn new(config: Option<&IdentityHandshakeConfig>) -> Self {
        let booting = |config: &IdentityHandshakeConfig, save| HandshakeStage::Booting {
            name: config.name.clone(),
            save,
        };
        let stage = config.map_or(HandshakeStage::Done, |config| match &config.state {
            None => booting(config, None),
            Some(SavedState::Restore { .. }) => HandshakeStage::AwaitingAck { deadline: None },
            Some(SavedState::Save { path, mib_max }) => {
                let file = claim_state_file(path).inspect_err(log_save_failure).ok();
                let mib_max = *mib_max;
                booting(config, file.map(|file| SaveTarget { file, mib_max }))
            }
        });
        Self { stage }
    }

    /// Handles the guest's identity request. The vCPUs must be paused, so that the guest never reads a
    /// partial record.
    pub fn handle_request(&mut self, vm: &Vm) -> Result<(), IdentityError> {
        let HandshakeStage::Booting { name, save } = &mut self.stage else {
            return Ok(());
        };
        if let Some(save) = save.take()
            && let Err(error) = save.write(vm)
        {
            log_save_failure(&error);
            // A partial state would be rejected on restore, but it wastes space.
            let _best_effort = save.file.set_len(0);
        }
        vm.send_identity(name)?;
        self.stage = HandshakeStage::Done;
        Ok(())
    }

    /// Records that the guest has acknowledged its identity.
    pub fn handle_ack(&mut self) {
        if matches!(self.stage, HandshakeStage::AwaitingAck { .. }) {
            self.stage = HandshakeStage::Done;
        }
    }

    /// Returns the time left for the acknowledgement, or `None` if no timeout is running. Pausing the VM
    /// resets the timeout.
    pub fn remaining_time(&mut self, state: RunState, now: Instant) -> Option<Duration> {
        let HandshakeStage::AwaitingAck { deadline } = &mut self.stage else {
            return None;
        };
        *deadline = (state == RunState::Running).then(|| deadline.unwrap_or(now + ACK_TIMEOUT));
        deadline.map(|deadline| deadline.saturating_duration_since(now))
    }

    /// Attributes a reset or failure before the acknowledgement to the saved state. Other exit reasons are
    /// returned unchanged.
    pub fn classify_exit(&self, exit_reason: ExitReason) -> ExitReason {
        match (&self.stage, &exit_reason) {
            (
                HandshakeStage::AwaitingAck { .. },
                ExitReason::Reset | ExitReason::Panicked(_) | ExitReason::Failed(_),
            ) => ExitReason::UnfitState(exit_reason.to_string()),
            _ => exit_reason,
        }
    }
}

impl SaveTarget {
    fn write(&self, vm: &Vm) -> Result<(), SaveStateError> {
        if !vm.is_pristine() {
            return Err(SaveStateError::NotPristine);
        }
        let state = snapshot::generate_id(Path::new("a saved state")).and_then(|id| vm.save_standalone(id));
        let state = state.map_err(SaveError::from)?;
        let mib_max = self.mib_max;
        if state.runs.iter().map(PageRun::bytes).sum::<u64>() > u64::from(mib_max) << 20 {
            return Err(SaveStateError::TooLarge { mib_max });
        }
        snapshot::single_file::write(&self.file, &state, &vm.memory)?;
        Ok(())
    }
}

fn log_save_failure(error: &SaveStateError) {
    log_line(&format_args!(
        "microvm: guest state not saved: {}",
        format_error_chain(error)
    ));
}

/// Opens and locks the empty state file. If several VMMs are given the same file, only one succeeds.
fn claim_state_file(path: &Path) -> Result<File, SaveStateError> {
    let open_error = |err| SaveStateError::Open {
        path: path.to_owned(),
        err,
    };
    let file = File::options().write(true).open(path).map_err(open_error)?;
    file.try_lock().map_err(|err| match err {
        TryLockError::WouldBlock => SaveStateError::AlreadyClaimed,
        TryLockError::Error(err) => open_error(err),
    })?;
    if file.metadata().map_err(open_error)?.len() > 0 {
        return Err(SaveStateError::AlreadyClaimed);
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_handshake(state: Option<SavedState>) -> IdentityHandshake {
        let name = "web-1".to_owned();
        IdentityHandshake::new(Some(&IdentityHandshakeConfig { name, state }))
    }

    fn restored_handshake() -> IdentityHandshake {
        new_handshake(Some(SavedState::Restore {
            path: "/state".into(),
        }))
    }

    #[test]
    fn state_file_is_claimed_once_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        assert!(matches!(
            claim_state_file(&path),
            Err(SaveStateError::Open { .. })
        ));
        std::fs::write(&path, "").unwrap();
        let first = claim_state_file(&path).unwrap();
        assert!(matches!(
            claim_state_file(&path),
            Err(SaveStateError::AlreadyClaimed)
        ));
        first.set_len(1).unwrap();
        first.unlock().unwrap();
        assert!(matches!(
            claim_state_file(&path),
            Err(SaveStateError::AlreadyClaimed)
        ));
        let late = new_handshake(Some(SavedState::Save { path, mib_max: 1 }));
        assert!(
            matches!(late.stage, HandshakeStage::Booting { save: None, .. }),
            "the guest should still boot"
        );
    }

    #[test]
    fn ack_timeout_runs_only_while_vm_runs() {
        let (mut handshake, start) = (restored_handshake(), Instant::now());
        let mut remaining =
            |state, seconds| handshake.remaining_time(state, start + Duration::from_secs(seconds));
        assert_eq!(remaining(RunState::Paused, 0), None);
        assert_eq!(remaining(RunState::Running, 100), Some(ACK_TIMEOUT));
        assert_eq!(remaining(RunState::Running, 129), Some(Duration::from_secs(1)));
        assert_eq!(remaining(RunState::Running, 200), Some(Duration::ZERO));
        assert_eq!(remaining(RunState::Paused, 200), None);
        assert_eq!(remaining(RunState::Running, 300), Some(ACK_TIMEOUT));
        handshake.handle_ack();
        assert_eq!(handshake.remaining_time(RunState::Running, start), None);
        assert_eq!(new_handshake(None).remaining_time(RunState::Running, start), None);
    }

    #[test]
    fn failure_before_ack_is_attributed_to_saved_state() {
        let mut handshake = restored_handshake();
        for exit_reason in [
            ExitReason::Reset,
            ExitReason::Panicked(Vec::new()),
            ExitReason::Failed("KVM".into()),
        ] {
            assert!(matches!(
                handshake.classify_exit(exit_reason.clone()),
                ExitReason::UnfitState(_)
            ));
            assert_eq!(
                new_handshake(None).classify_exit(exit_reason.clone()),
                exit_reason
            );
        }
        assert_eq!(
            handshake.classify_exit(ExitReason::PoweredOff),
            ExitReason::PoweredOff
        );
        handshake.handle_ack();
        assert_eq!(handshake.classify_exit(ExitReason::Reset), ExitReason::Reset);
    }
}
