//! The pool self-test on a host with KVM, the only kind on which it checks both hypervisors.

use std::path::Path;

use api::{CheckKind, CheckOutcome, SelfTest};
use support::{host_runner, tiny_image_state};

use super::{LabOptions, run_in_lab};

#[test]
fn both_hypervisors_pass_on_kvm_and_missing_ovmf_is_found() {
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
    let failed = (test.checks.iter()).filter(|check| check.outcome == CheckOutcome::Failed);
    assert!(failed.map(|check| check.kind).eq([CheckKind::Uefi]), "{report}");
    assert!(!test.needs_cleanup, "{report}");
}
