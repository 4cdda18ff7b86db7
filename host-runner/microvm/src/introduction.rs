//! A guest that stops early in its boot, before it has looked at any virtio device, and asks who it is. Until then it is nobody in
//! particular: its state can be saved, and many guests can begin with it, each with devices of its own.
//!
//! ```text
//! guest                                   monitor
//! writes 1 to the bell            -->     saves the state, where it is to        one that begins with a state goes on from here
//! reads the letter, until it is there <-- "millpond NAME SEED\n"; a new generation id
//! has its kernel draw new numbers
//! looks for its devices
//! writes 2 to the bell            -->     no longer doubts the state that it began with
//! ```
//!
//! The letter and the generation id lie in the guest's memory, so a snapshot has nothing more to keep.
//!
//! Threat: what one guest leaves in a state, others find in their memory. So there is none of a guest that has touched a device or was
//! typed at: all that it has then comes from the kernel and the initial RAM file system, which the others boot, too. Nor is there one of
//! more memory than was allowed. The file is closed before the guest is answered.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use microvm_api::{Ending, IntroductionConfig, RunState, SavedState};
use rand::TryRng as _;
use rand::rngs::SysRng;
use vm_memory::{Bytes as _, GuestAddress};

use crate::error_text::with_causes;
use crate::log::say;
use crate::machine::Machine;
use crate::memory::GuestMemory;
use crate::snapshot::{self, Run, SaveError};

/// Where the letter lies: in what a PC keeps for the firmware of its cards, which Linux lets root read from `/dev/mem`.
const LETTER: GuestAddress = GuestAddress(0xd_0000);
/// Where the generation id lies, on a page of its own.
pub const GENERATION_ID: u32 = 0xd_1000;
/// How long a guest that began with a saved state may run before it has said that it knows who it is. It takes a fraction of a second.
const KNOWS_WITHIN: Duration = Duration::from_secs(30);

/// Why a guest cannot be told who it is.
#[derive(Debug, thiserror::Error)]
pub enum TellError {
    /// No random numbers.
    #[error("cannot draw the guest's random numbers")]
    Draw(#[source] io::Error),
    /// Guest memory does not take it.
    #[error("cannot write down who the guest is")]
    Write(#[from] vm_memory::GuestMemoryError),
}

/// Why a guest's state is not saved. The guest goes on all the same.
#[derive(Debug, thiserror::Error)]
enum NotSaved {
    #[error("cannot open {}", path.display())]
    Open {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("another monitor saves it, or has")]
    Taken,
    #[error("its guest has looked at a device already, or was typed at")]
    Touched,
    #[error("its guest has more than {mib_max} MiB in its memory")]
    TooLarge { mib_max: u32 },
    #[error(transparent)]
    Snapshot(#[from] SaveError),
}

/// How far a guest has come.
#[derive(Debug)]
enum Stage {
    /// It boots, and has not asked yet.
    Boots { name: String, save: Option<Save> },
    /// It began with a saved state and its letter, and has not said that it knows. `due` is there while it runs.
    Doubted { due: Option<Instant> },
    /// There is nothing to wait for.
    Over,
}

/// Where a state is to be saved.
#[derive(Debug)]
struct Save {
    /// Empty, and locked for as long as it is open.
    file: File,
    mib_max: u32,
}

/// The monitor's part of it, which the driver plays.
#[derive(Debug)]
pub struct Introduction {
    stage: Stage,
}

impl Introduction {
    /// As the configuration has it. Opens the file for a state, while files can be opened.
    pub fn new(config: Option<&IntroductionConfig>) -> Self {
        let boots = |config: &IntroductionConfig, save| Stage::Boots {
            name: config.name.clone(),
            save,
        };
        let stage = config.map_or(Stage::Over, |config| match &config.state {
            None => boots(config, None),
            Some(SavedState::Restore { .. }) => Stage::Doubted { due: None },
            Some(SavedState::Save { path, mib_max }) => {
                let file = claim(path).inspect_err(complain).ok();
                let mib_max = *mib_max;
                boots(config, file.map(|file| Save { file, mib_max }))
            }
        });
        Self { stage }
    }

    /// Answers a guest that asks. Its vCPUs stand still, so a guest that has read the letter's first word reads all of it.
    pub fn answer(&mut self, machine: &Machine) -> Result<(), TellError> {
        let Stage::Boots { name, save } = &mut self.stage else {
            return Ok(());
        };
        if let Some(save) = save.take()
            && let Err(error) = save.write(machine)
        {
            complain(&error);
            // Half a state is refused by whoever reads it, but takes room.
            let _refused_anyway = save.file.set_len(0);
        }
        machine.introduce(name)?;
        self.stage = Stage::Over;
        Ok(())
    }

    /// The guest says that it knows who it is.
    pub fn note_known(&mut self) {
        if matches!(self.stage, Stage::Doubted { .. }) {
            self.stage = Stage::Over;
        }
    }

    /// How much longer that is waited for; `None` where it is not. One that was held has all of its time again.
    pub fn patience(&mut self, state: RunState, now: Instant) -> Option<Duration> {
        let Stage::Doubted { due } = &mut self.stage else {
            return None;
        };
        *due = (state == RunState::Running).then(|| due.unwrap_or(now + KNOWS_WITHIN));
        due.map(|due| due.saturating_duration_since(now))
    }

    /// What an end means: where a guest has failed before it knew who it is, the state that it began with is to blame.
    pub fn judge(&self, ending: Ending) -> Ending {
        match (&self.stage, &ending) {
            (Stage::Doubted { .. }, Ending::Reset | Ending::Panicked(_) | Ending::Failed(_)) => {
                Ending::UnfitState(ending.to_string())
            }
            _ => ending,
        }
    }
}

impl Save {
    fn write(&self, machine: &Machine) -> Result<(), NotSaved> {
        if !machine.is_untouched() {
            return Err(NotSaved::Touched);
        }
        let state = snapshot::number(Path::new("a saved state")).and_then(|id| machine.save_apart(id));
        let state = state.map_err(SaveError::from)?;
        let mib_max = self.mib_max;
        if state.runs.iter().map(Run::bytes).sum::<u64>() > u64::from(mib_max) << 20 {
            return Err(NotSaved::TooLarge { mib_max });
        }
        snapshot::single::write(&self.file, &state, &machine.memory)?;
        Ok(())
    }
}

fn complain(error: &NotSaved) {
    say(&format_args!(
        "microvm: no state is saved: {}",
        with_causes(error)
    ));
}

/// Opens the empty file for a state. Of several monitors that were given it, one has it.
fn claim(path: &Path) -> Result<File, NotSaved> {
    let open = |err| NotSaved::Open {
        path: path.to_owned(),
        err,
    };
    let file = File::options().write(true).open(path).map_err(open)?;
    file.try_lock().map_err(|err| match err {
        TryLockError::WouldBlock => NotSaved::Taken,
        TryLockError::Error(err) => open(err),
    })?;
    if file.metadata().map_err(open)?.len() > 0 {
        return Err(NotSaved::Taken);
    }
    Ok(file)
}

/// Writes a guest's letter, with 256 random bits, and its generation id.
pub fn write_letter(memory: &GuestMemory, name: &str) -> Result<(), TellError> {
    let draw = || {
        let mut bytes = [0; 16];
        let drawn = SysRng.try_fill_bytes(&mut bytes);
        drawn.map_err(|err| TellError::Draw(io::Error::other(err)))?;
        Ok::<_, TellError>(u128::from_ne_bytes(bytes))
    };
    let letter = format!("millpond {name} {:032x}{:032x}\n", draw()?, draw()?);
    memory.write_slice(letter.as_bytes(), LETTER)?;
    memory.write_slice(&draw()?.to_ne_bytes(), GuestAddress(GENERATION_ID.into()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{self, Backing};

    fn with(state: Option<SavedState>) -> Introduction {
        let name = "web-1".to_owned();
        Introduction::new(Some(&IntroductionConfig { name, state }))
    }

    fn restored() -> Introduction {
        with(Some(SavedState::Restore {
            path: "/state".into(),
        }))
    }

    #[test]
    fn no_two_guests_are_told_the_same_numbers() {
        let told = || {
            let memory = memory::create(64, Backing::Private).unwrap();
            write_letter(&memory, "web-1").unwrap();
            let (mut letter, mut id) = ([0; 256], [0; 16]);
            memory.read_slice(&mut letter, LETTER).unwrap();
            memory
                .read_slice(&mut id, GuestAddress(GENERATION_ID.into()))
                .unwrap();
            let letter = String::from_utf8(letter.to_vec()).unwrap();
            let seed = letter.trim_end_matches('\0').strip_prefix("millpond web-1 ");
            (seed.unwrap().strip_suffix('\n').unwrap().to_owned(), id)
        };
        let (one, other) = (told(), told());
        assert_eq!(one.0.len(), 64);
        assert!(one.0 != other.0 && one.1 != other.1);
    }

    #[test]
    fn one_monitor_saves_a_state_and_none_writes_over_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        assert!(matches!(claim(&path), Err(NotSaved::Open { .. })));
        std::fs::write(&path, "").unwrap();
        let first = claim(&path).unwrap();
        assert!(matches!(claim(&path), Err(NotSaved::Taken)));
        first.set_len(1).unwrap();
        first.unlock().unwrap();
        assert!(matches!(claim(&path), Err(NotSaved::Taken)));
        let late = with(Some(SavedState::Save { path, mib_max: 1 }));
        assert!(
            matches!(late.stage, Stage::Boots { save: None, .. }),
            "it boots all the same"
        );
    }

    #[test]
    fn a_restored_guest_has_its_time_while_it_runs() {
        let (mut introduction, start) = (restored(), Instant::now());
        let mut left = |state, seconds| introduction.patience(state, start + Duration::from_secs(seconds));
        assert_eq!(left(RunState::Paused, 0), None);
        assert_eq!(left(RunState::Running, 100), Some(KNOWS_WITHIN));
        assert_eq!(left(RunState::Running, 129), Some(Duration::from_secs(1)));
        assert_eq!(left(RunState::Running, 200), Some(Duration::ZERO));
        assert_eq!(left(RunState::Paused, 200), None);
        assert_eq!(left(RunState::Running, 300), Some(KNOWS_WITHIN));
        introduction.note_known();
        assert_eq!(introduction.patience(RunState::Running, start), None);
        assert_eq!(with(None).patience(RunState::Running, start), None);
    }

    #[test]
    fn a_state_is_blamed_until_its_guest_knows_who_it_is() {
        let mut introduction = restored();
        for ending in [
            Ending::Reset,
            Ending::Panicked(Vec::new()),
            Ending::Failed("KVM".into()),
        ] {
            assert!(matches!(
                introduction.judge(ending.clone()),
                Ending::UnfitState(_)
            ));
            assert_eq!(with(None).judge(ending.clone()), ending);
        }
        assert_eq!(introduction.judge(Ending::PoweredOff), Ending::PoweredOff);
        introduction.note_known();
        assert_eq!(introduction.judge(Ending::Reset), Ending::Reset);
    }
}
