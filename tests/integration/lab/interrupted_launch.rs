//! Recovery from an agent crash during a microVM launch.

use std::path::Path;

use support::{host_runner, tiny_image_state};

use super::{LabOptions, run_in_lab};

#[test]
fn new_agent_completes_interrupted_microvm_launch() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/launches");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });
    let results = std::fs::read_to_string(output.path().join("launches.txt"));
    assert_eq!(
        results.expect("read the script's results"),
        r#"monitor_is_made: "running" null, 1 monitor, <h1>launch-1</h1>
monitor_listens: "running" null, 1 monitor, <h1>launch-2</h1>
network_is_made: "running" null, 1 monitor, <h1>launch-3</h1>
"#
    );
}
