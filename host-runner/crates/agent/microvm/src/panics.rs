//! Panic policy.
//!
//! A panic is a bug, and losing a thread would leave the VM partly running, so it aborts the process. The one
//! exception is a library that trusts its input and panics on a corrupt file. That panic is caught and the
//! file is rejected.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};

use crate::log::{log_line, log_once};

thread_local! {
    /// Whether this thread is inside [`catch_panic`].
    static CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// Installs a hook that logs one line and aborts on any panic outside [`catch_panic`]. There is no backtrace,
/// because it would require files that sandboxed threads cannot open.
pub fn install_abort_hook() {
    panic::set_hook(Box::new(|panic| {
        if CATCHING.get() {
            // The location identifies the code at fault. The message may contain data from the file.
            log_once("caught panic", &format_args!("microvm: caught panic: {panic}"));
            return;
        }
        log_line(&format_args!("microvm: {panic}"));
        std::process::abort();
    }));
}

/// Runs `work` and returns `None` if it panics. Any state that it touched must not be trusted after a panic.
pub fn catch_panic<T>(work: impl FnOnce() -> T) -> Option<T> {
    let was_catching = CATCHING.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work)).ok();
    CATCHING.set(was_catching);
    result
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;

    /// Environment variable that selects the child process's behaviour.
    const CHILD_ROLE_ENV: &str = "MICROVM_TEST_PANICS";

    #[test]
    fn only_caught_panics_leave_process_running() {
        if let Ok(role) = std::env::var(CHILD_ROLE_ENV) {
            install_abort_hook();
            let result = catch_panic(|| -> u8 { panic!("corrupt file") });
            assert_eq!(result, None);
            assert_eq!(role, "caught", "simulated bug");
            return;
        }
        let name = "panics::tests::only_caught_panics_leave_process_running";
        for (role, signal) in [("caught", None), ("uncaught", Some(libc::SIGABRT))] {
            let child = Command::new(std::env::current_exe().unwrap())
                .args(["--exact", name, "--test-threads=1"])
                .env(CHILD_ROLE_ENV, role)
                .output()
                .unwrap();
            assert_eq!(child.status.signal(), signal, "{role}");
            assert_eq!(child.status.success(), signal.is_none(), "{role}");
        }
    }
}
