//! The pool self-test on a host with KVM, the only kind on which it checks both hypervisors.

use std::path::Path;

use api::{CheckKind, CheckOutcome, SelfTest, TaskState};
use support::{host_runner, tiny_image_state};

use super::{LabOptions, run_in_lab};

#[test]
fn host_with_kvm_passes_on_both_hypervisors() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/self-test");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });
    let report = std::fs::read_to_string(output.path().join("report.json")).expect("read the report");
    let [test]: [SelfTest; 1] = serde_json::from_str(&report).expect("parse the report");
    for kind in [CheckKind::Qemu, CheckKind::Kvm, CheckKind::Microvm] {
        let check = test.checks.iter().find(|check| check.kind == kind);
        assert_eq!(
            check.map(|check| check.outcome),
            Some(CheckOutcome::Passed),
            "{kind:?}: {report}"
        );
    }
    assert_eq!(
        (test.state, test.needs_cleanup),
        (TaskState::Succeeded, false),
        "{report}"
    );
}
