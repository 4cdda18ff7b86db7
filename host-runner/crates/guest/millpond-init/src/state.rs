//! The state that all threads share.

use std::fs::File;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api_types::container_init::InitConfig;
use api_types::{ContainerState, ContainerStatus};

use crate::log::Log;
use crate::syscalls;

/// How long a guest that was told to stop waits for the agent to collect its result. A host that shuts down never does.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Container {
    pub config: InitConfig,
    pub log: Log,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
pub struct State {
    pub status: ContainerStatus,
    /// The image's process and its PID namespace, while it runs.
    pub process: Option<(u32, Arc<File>)>,
    pub is_mounted: bool,
    pub is_stopping: bool,
    pub is_released: bool,
}

impl Container {
    pub fn new(config: InitConfig) -> &'static Self {
        let mut state = State::default();
        state.status.state = ContainerState::Booting;
        Box::leak(Box::new(Self {
            config,
            log: Log::default(),
            state: Mutex::new(state),
            changed: Condvar::new(),
        }))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    /// Returns whether `condition` came true within `timeout`.
    pub fn wait_for(&self, timeout: Duration, condition: impl Fn(&State) -> bool) -> bool {
        let waited = self
            .changed
            .wait_timeout_while(self.state(), timeout, |state| !condition(state));
        condition(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    pub fn report_problem(&self, problem: String) {
        self.log.note(&problem);
        self.update(|state| state.status.problem = Some(problem));
    }

    /// Sends the stop signal, once: the agent repeats its request, and many programs take a second signal as "abort".
    pub fn request_stop(&self) {
        /// The agent cuts the power at its deadline, which the guest does not know.
        const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
        /// PID 1 ignores a signal that it has no handler for. This is Docker's timeout.
        const IGNORED_TIMEOUT: Duration = Duration::from_secs(10);
        const SIGTERM: u8 = 15;
        const SIGKILL: u8 = 9;
        self.update(|state| state.is_stopping = true);
        let signal = self.config.settings.stop_signal_number().unwrap_or(SIGTERM);
        let Some((pid, _)) = self.state().process.clone() else {
            return;
        };
        let is_handled = handles_signal(pid, signal);
        syscalls::kill(pid, signal);
        let has_exited = |state: &State| state.process.is_none();
        if !is_handled && !self.wait_for(IGNORED_TIMEOUT, has_exited) {
            self.log
                .note("killing the process, which ignores its stop signal");
            syscalls::kill(pid, SIGKILL);
        }
        while !self.wait_for(FLUSH_INTERVAL, has_exited) {
            rustix::fs::sync();
        }
    }

    /// Publishes the final state, and waits until the guest may power off.
    pub fn finish(&self, last: ContainerState) {
        self.update(|state| state.status.state = last);
        self.wait_for(Duration::MAX, |state| state.is_released || state.is_stopping);
        self.wait_for(RELEASE_TIMEOUT, |state| state.is_released);
    }
}

/// Returns whether a process catches a signal, blocks it for a `signalfd`, or waits for it as `tini` does.
fn handles_signal(pid: u32, signal: u8) -> bool {
    let read = |name| std::fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
    let status = read("status");
    let mut masks = status
        .lines()
        .filter_map(|line| line.strip_prefix("SigCgt:").or(line.strip_prefix("SigBlk:")));
    masks.any(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask >> (signal - 1) & 1 == 1))
        || read("wchan").contains("sigtimedwait")
}
