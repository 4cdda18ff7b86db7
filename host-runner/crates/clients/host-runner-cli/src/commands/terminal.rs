//! The user's terminal, for commands that connect it to a guest.

use std::io;

use api::guest_session::TerminalSize;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// Returns the terminal's size, or the default if it has none.
pub(super) fn size() -> TerminalSize {
    let size = tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 0);
    size.map_or_else(TerminalSize::default, |size| TerminalSize {
        cols: size.ws_col.into(),
        rows: size.ws_row.into(),
    })
}

/// Keeps the terminal in raw mode, so that every key, including Ctrl-C, reaches the guest.
pub(super) struct RawMode {
    original: Termios,
}

impl RawMode {
    pub(super) fn enter() -> io::Result<Self> {
        let original = tcgetattr(io::stdin())?;
        let mut raw = original.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Drain, &raw)?;
        Ok(Self { original })
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Drain, &self.original);
    }
}

/// Asks for a password on the terminal, which does not show what is typed.
pub(super) fn read_hidden_line(prompt: &str) -> io::Result<String> {
    let original = tcgetattr(io::stdin())?;
    let mut hidden = original.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    hidden.local_modes.insert(LocalModes::ECHONL);

    tcsetattr(io::stdin(), OptionalActions::Drain, &hidden)?;
    eprint!("{prompt}");
    let mut line = String::new();
    let read = io::stdin().read_line(&mut line);
    tcsetattr(io::stdin(), OptionalActions::Drain, &original)?;

    match read? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(line.trim_end_matches(['\r', '\n']).to_owned()),
    }
}
