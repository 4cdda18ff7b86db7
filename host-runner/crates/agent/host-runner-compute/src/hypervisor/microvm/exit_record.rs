//! Reads the file in which the VMM records why its guest exited.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use microvm_api::ExitReason;

use crate::hypervisor::GuestExitReason;

/// Read limit. A panic message comes from a 64 KiB console buffer, and each byte may be escaped as `\u0000`.
const READ_BYTES_MAX: u64 = 512 * 1024;

/// Reads the record. Returns `None` if the VMM did not write one, for example because it was killed.
pub fn read(path: &Path) -> Option<ExitReason> {
    let mut text = String::new();
    File::open(path)
        .ok()?
        .take(READ_BYTES_MAX)
        .read_to_string(&mut text)
        .ok()?;
    serde_json::from_str(&text).ok()
}

/// Maps the record to an exit reason.
pub fn exit_reason(record: Option<&ExitReason>) -> GuestExitReason {
    match record {
        Some(ExitReason::PoweredOff) => GuestExitReason::PoweredOff,
        // The next start boots normally.
        Some(ExitReason::Reset | ExitReason::UnfitState(_)) => GuestExitReason::Reset,
        Some(ExitReason::Panicked(_) | ExitReason::Killed | ExitReason::Failed(_)) | None => {
            GuestExitReason::Unknown
        }
    }
}

/// Describes the exit from the record, falling back to `process_exit` if there is none.
pub fn describe(record: Option<&ExitReason>, process_exit: String) -> String {
    match record {
        Some(ExitReason::Failed(reason)) => reason.clone(),
        Some(unfit @ ExitReason::UnfitState(_)) => unfit.to_string(),
        Some(ExitReason::Reset) => "the guest reset itself".to_owned(),
        Some(ExitReason::Panicked(_)) => "the guest kernel panicked".to_owned(),
        Some(ExitReason::Killed) => "terminated on request".to_owned(),
        Some(ExitReason::PoweredOff) => "the guest powered off".to_owned(),
        None => process_exit,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_and_read(text: &str) -> Option<ExitReason> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ending.json");
        std::fs::write(&path, text).unwrap();
        read(&path)
    }

    #[test]
    fn empty_or_missing_record_means_unknown_exit() {
        assert_eq!(write_and_read(""), None);
        assert_eq!(read(Path::new("/nonexistent/ending.json")), None);
        assert_eq!(exit_reason(None), GuestExitReason::Unknown);
        assert_eq!(describe(None, "killed by signal 9".into()), "killed by signal 9");
    }

    #[test]
    fn power_off_and_reset_are_not_failures() {
        let off = write_and_read(r#"{"ending":"powered_off"}"#);
        assert_eq!(exit_reason(off.as_ref()), GuestExitReason::PoweredOff);
        let reset = write_and_read(r#"{"ending":"reset"}"#);
        assert_eq!(exit_reason(reset.as_ref()), GuestExitReason::Reset);
        assert_eq!(describe(reset.as_ref(), String::new()), "the guest reset itself");
    }

    #[test]
    fn saved_state_failure_is_treated_as_reset() {
        let unfit = write_and_read(r#"{"ending":"unfit_state","reason":"the guest's kernel panicked"}"#);
        assert_eq!(exit_reason(unfit.as_ref()), GuestExitReason::Reset);
    }

    #[test]
    fn kernel_panic_is_a_failure() {
        let panicked =
            write_and_read(r#"{"ending":"panicked","reason":["[ 1.0] Kernel panic - not syncing"]}"#);
        assert_eq!(exit_reason(panicked.as_ref()), GuestExitReason::Unknown);
        assert_eq!(
            describe(panicked.as_ref(), String::new()),
            "the guest kernel panicked"
        );
    }

    #[test]
    fn vm_failure_reports_its_reason() {
        let failed = write_and_read(r#"{"ending":"failed","reason":"vCPU 0: KVM stopped"}"#);
        assert_eq!(exit_reason(failed.as_ref()), GuestExitReason::Unknown);
        assert_eq!(describe(failed.as_ref(), String::new()), "vCPU 0: KVM stopped");
    }
}
