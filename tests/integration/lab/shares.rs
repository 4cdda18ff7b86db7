//! NFS and SMB storages with real servers and mounts. The lab's kernel has both file systems.

use std::path::Path;

use support::{host_runner, tiny_image_state};

use crate::lab::{LabOptions, run_in_lab};

#[test]
fn guest_keeps_its_data_through_rollbacks_and_moves_on_nfs_and_smb() {
    let tests_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        Ok(vec![
            tests_dir.join("lab/shares").into(),
            host_runner()?.into(),
            tiny_image_state()?.into(),
            tests_dir.join("../target/lab").into(),
        ])
    });

    let read =
        |name: &str| std::fs::read_to_string(output.path().join(name)).expect("read the script's output");
    assert_eq!(
        read("refusals.txt").lines().collect::<Vec<_>>(),
        [
            "missing export host_denied",
            "missing share no_share",
            "wrong password login_rejected",
        ]
    );
    assert_eq!(read("journal.txt"), "24 nfs smb local 26");
}
