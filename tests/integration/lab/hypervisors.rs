//! Checks that instance operations behave identically on QEMU and microVM.

use std::path::Path;

use support::{host_runner, tiny_image_state};

use super::{LabOptions, run_in_lab};
use crate::containers;

/// The line that the `both-engines` script must print for each operation, on either hypervisor.
const EXPECTED: &str = r#"edit while stopped: "lake" 1 160
boot time reported: yes
usage reported: yes
edit while running: "code":"wrong_state"
started twice: the same run
page: <h1>lake</h1>
disk rate limit: yes
freed guest memory: reclaimed
port after a guest reboot: the same
page after a guest reboot: <h1>lake</h1>
console replay: yes
after a graceful restart: "running" null
after a force restart: "running" null
live disk snapshot: yes
online disk resize: yes
disk rollback: yes
snapshot rotation: yes
memory rollback: yes
paused on a full disk: "disk_full"
after freeing space: "running" null
guest power-off: "stopped" null
force stop: "stopped" null
hypervisor killed: "engine_failed"
deleted: "code":"instance_not_found"
"#;

#[test]
fn instance_operations_match_on_both_hypervisors() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        timeout_s: 2_700,
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/both-engines");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });
    for hypervisor in ["qemu", "microvm"] {
        let results = std::fs::read_to_string(output.path().join(format!("{hypervisor}.txt")));
        let results = results.expect("read the script's results");
        let hypervisor_line = format!("engine: \"{hypervisor}\" true\n");
        assert!(results.contains(&hypervisor_line), "{results}");
        assert_eq!(results.replace(&hypervisor_line, ""), EXPECTED, "{hypervisor}");
    }
}

#[test]
fn container_goes_through_its_lifecycle_as_a_microvm() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        timeout_s: 2_700,
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let patience = ["env", "TIMEOUT_S=400", "POLL_INTERVAL_S=3"].map(Into::into);
        let lifecycle = [
            containers::script("lifecycle"),
            host_runner()?,
            containers::prepared_images()?,
            "microvm".into(),
        ];
        Ok(patience.into_iter().chain(lifecycle.map(Into::into)).collect())
    });
}

#[test]
fn host_loses_no_guest_when_all_claim_their_maximum_memory() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        timeout_s: 2_700,
        memory_mib: 2_048,
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let patience = ["env", "TIMEOUT_S=600", "POLL_INTERVAL_S=5"].map(Into::into);
        Ok(patience
            .into_iter()
            .chain(crate::elastic::script_command("overload")?.map(Into::into))
            .collect())
    });
}
