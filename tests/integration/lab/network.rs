//! Networking on a real kernel: microVM addresses, the WireGuard cluster network, and live migration over it.

use std::path::Path;

use support::{host_runner, tiny_image_state};

use super::{LabOptions, run_in_lab};

#[test]
fn microvms_get_addresses_and_reach_each_other() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/addresses");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });
    let results = std::fs::read_to_string(output.path().join("addresses.txt"));
    assert_eq!(
        results.expect("read the script's results"),
        "\"kind\":\"microvm\"\n<h1>web-2</h1>\n<h1>web-2</h1>\n<h1>web-1</h1>\n198.51.100: 1 of 1\n203.0.113: 1 of 1\nis a Wi-Fi interface\n0 as root\n"
    );
}

#[test]
fn nic_reaches_its_vlan_on_each_kind_of_bridge() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/vlans");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });

    let results = std::fs::read_to_string(output.path().join("vlans.txt"));
    assert_eq!(
        results.expect("read the script's results"),
        "VLAN-aware bridge: br0\nits address: fc:ff:ff:00:00:01\nhost in VLAN 5: br0\nplain bridge: pondv-20\n\
         bridge for the VLAN: br0v20\n"
    );
}

#[test]
fn bond_takes_over_the_address_and_survives_a_pulled_cable() {
    if prerequisites::lacks_program("ifup") {
        return;
    }
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/bonds");
        Ok([script.into(), host_runner()?.into()].into())
    });

    let results = std::fs::read_to_string(output.path().join("bonds.txt"));
    assert_eq!(
        results.expect("read the script's results"),
        "bonded: bond0\nfirst cable pulled: bond0\nbridged: br0\nremoved: eno1\n"
    );
}

#[test]
fn cluster_network_uses_kernel_wireguard() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "atlas.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/links");
        Ok([script.into(), host_runner()?.into()].into())
    });
    let results = std::fs::read_to_string(output.path().join("links.txt"));
    assert_eq!(
        results.expect("read the script's results"),
        "wireguard\n1 packets received\n1 packets received\n"
    );
}

#[test]
fn microvm_live_migration_preserves_memory() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "atlas.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/moves");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });
    let results = std::fs::read_to_string(output.path().join("moves.txt"));
    assert_eq!(
        results.expect("read the script's results"),
        "0 MiB free\n\"kind\":\"microvm\"\nthought written\nit runs on\n0 files with its memory\n"
    );
}
