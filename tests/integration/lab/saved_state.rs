//! Service members that start from another member's saved state instead of booting.

use std::path::Path;

use support::{host_runner, tiny_image_state};

use super::{LabOptions, run_in_lab};

/// Allowed guest clock error. It is generous because reading the console is slow in the lab.
const MAX_CLOCK_ERROR_S: i64 = 30;

/// The values that must differ between members.
#[derive(Debug)]
struct MemberIdentity<'a> {
    name: &'a str,
    mac: &'a str,
    address: &'a str,
    random: &'a str,
    boot_id: &'a str,
}

/// Parses a line of `members.txt` and asserts that the guest has the identity that the agent assigned.
fn parse_member(line: &str) -> MemberIdentity<'_> {
    let words: Vec<&str> = line.split(' ').collect();
    let [
        name,
        hostname,
        page,
        mac,
        guest_mac,
        address,
        random,
        boot_id,
        clock,
        disk,
    ] = words[..]
    else {
        panic!("incomplete member line: {line}");
    };
    assert_eq!([hostname, page, guest_mac, disk], [name, name, mac, "ext4"]);
    let error_s: i64 = clock.parse().expect("parse the clock error");
    assert!(error_s.abs() <= MAX_CLOCK_ERROR_S, "{line}");
    MemberIdentity {
        name,
        mac,
        address,
        random,
        boot_id,
    }
}

#[test]
fn restored_members_are_distinct_and_bad_state_boots_instead() {
    let output = tempfile::tempdir().expect("create a temporary directory");
    let lab = LabOptions {
        log: "agent.log",
        ..LabOptions::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/members");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });
    let read = |file| std::fs::read_to_string(output.path().join(file)).expect("read the script's results");
    assert_eq!(
        read("states.txt"),
        "first: 0 restored, 1 saved, 0 unfit\n\
         two more: 2 restored, 1 saved, 0 unfit\n\
         cut short: 2 restored, 1 saved, 0 unfit\n\
         faulty: 0 restored, 1 saved, 1 unfit\n"
    );
    let text = read("members.txt");
    let members: Vec<MemberIdentity<'_>> = text.lines().map(parse_member).collect();
    let [first, second] = members.as_slice() else {
        panic!("expected two members: {text}");
    };
    assert_ne!(first.name, second.name);
    assert_ne!(first.mac, second.mac);
    assert_ne!(first.address, second.address);
    assert_ne!(first.random, second.random);
    assert_ne!(first.boot_id, second.boot_id);
}
