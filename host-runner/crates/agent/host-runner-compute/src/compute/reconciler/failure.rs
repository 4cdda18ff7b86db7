//! Builds the user-facing errors for a guest that exited unexpectedly, or did not exit when asked.

use api::{ApiError, DetailValue, ErrorCode, HypervisorKind};

use super::reset_backoff::{MAX_EARLY_RESETS, STABLE_UPTIME};
use crate::hypervisor::describe;
use crate::state::db::InstanceIntent;

/// Why a guest exited unexpectedly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GuestFailureCause {
    /// The OOM killer terminated its processes.
    OutOfMemory,
    /// It kept resetting during boot.
    ResetLoop,
    /// The process exited; holds a description of the exit status.
    Exited(String),
}

/// Builds the error for a failed guest. `log` is the tail of the hypervisor's log.
pub fn guest_failure(hypervisor: HypervisorKind, cause: &GuestFailureCause, log: String) -> ApiError {
    let name = describe(hypervisor).name;
    let last_log_line = || match log.lines().last() {
        Some(line) => format!(": {line}"),
        None => String::new(),
    };
    let message = match cause {
        GuestFailureCause::OutOfMemory => format!(
            "{name} was killed by the kernel for lack of memory: together with its guest it exceeded the cgroup memory limit"
        ),
        GuestFailureCause::ResetLoop => format!(
            "the guest reset itself {MAX_EARLY_RESETS} times in a row, each time within {} s of starting{}",
            STABLE_UPTIME.as_secs(),
            last_log_line()
        ),
        GuestFailureCause::Exited(exit_status) => {
            format!("{name} exited unexpectedly ({exit_status}){}", last_log_line())
        }
    };
    ApiError::new(ErrorCode::EngineFailed, message)
        .with("engine", describe(hypervisor).wire_name)
        .with("log", log)
}

/// Builds the error for a guest that has missed its shutdown deadline.
pub fn shutdown_timed_out(intent: &InstanceIntent) -> ApiError {
    let outlook = if intent.wanted_running {
        "it starts again if it shuts down later"
    } else {
        "it may still finish"
    };
    let message = format!(
        "the guest did not shut down within {} s and is still on; {outlook}. Shut it down from inside, or power it off",
        intent.stop.deadline_ms / 1000
    );
    ApiError::new(ErrorCode::ShutdownTimedOut, message)
}

/// Returns the error's message with its remedy appended, because a stored failure has no details.
pub fn message_with_remedy(error: &ApiError) -> String {
    match error.details.get("remedy") {
        Some(DetailValue::Text(remedy)) if !error.message.contains(remedy.as_str()) => {
            format!("{}; {remedy}", error.message)
        }
        Some(_) | None => error.message.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_has_last_log_line_and_details_have_all() {
        let cause = GuestFailureCause::Exited("exit code 1".into());
        let error = guest_failure(HypervisorKind::Qemu, &cause, "one\ntwo".into());
        assert_eq!(error.message, "QEMU exited unexpectedly (exit code 1): two");
        assert_eq!(error.details["log"], "one\ntwo".into());
        let without_log = guest_failure(HypervisorKind::Qemu, &cause, String::new());
        assert_eq!(without_log.message, "QEMU exited unexpectedly (exit code 1)");
    }

    #[test]
    fn remedy_is_not_repeated() {
        let error = ApiError::new(ErrorCode::NoEngine, "passt is not installed").with("remedy", "install it");
        assert_eq!(message_with_remedy(&error), "passt is not installed; install it");
        let remedy_in_message = ApiError::new(ErrorCode::ImageCorrupt, "damaged; import it again")
            .with("remedy", "import it again");
        assert_eq!(
            message_with_remedy(&remedy_in_message),
            "damaged; import it again"
        );
        let without_remedy = ApiError::new(ErrorCode::Internal, "no");
        assert_eq!(message_with_remedy(&without_remedy), "no");
    }

    #[test]
    fn reset_loop_and_oom_have_specific_messages() {
        let error = guest_failure(
            HypervisorKind::Microvm,
            &GuestFailureCause::ResetLoop,
            "no init found".into(),
        );
        assert_eq!(
            error.message,
            "the guest reset itself 8 times in a row, each time within 60 s of starting: no init found"
        );
        let error = guest_failure(
            HypervisorKind::Microvm,
            &GuestFailureCause::OutOfMemory,
            String::new(),
        );
        assert!(error.message.contains("lack of memory"), "{error}");
    }
}
