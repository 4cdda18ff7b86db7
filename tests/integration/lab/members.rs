//! Members of a service that begin with the saved state of another one.

use std::path::Path;

use support::{Record, host_runner, tiny_image_state};

use super::{Lab, inputs_of_agents, run_in_lab};

/// By how many seconds a guest's clock may seem wrong: the lab takes its time to hear what it says.
const CLOCK_WRONG_S_MAX: i64 = 30;

/// What tells a member from others.
#[derive(Debug)]
struct Member<'a> {
    name: &'a str,
    mac: &'a str,
    address: &'a str,
    random: &'a str,
    boot_id: &'a str,
}

/// Reads a member's line, in which it has to be who the pool says that it is.
fn member(line: &str) -> Member<'_> {
    let words: Vec<&str> = line.split(' ').collect();
    let [
        name,
        own_name,
        page,
        mac,
        own_mac,
        address,
        random,
        boot_id,
        clock,
        disk,
    ] = words[..]
    else {
        panic!("not all of a member: {line}");
    };
    assert_eq!([own_name, page, own_mac, disk], [name, name, mac, "ext4"]);
    let wrong_s: i64 = clock.parse().expect("a number of seconds");
    assert!(wrong_s.abs() <= CLOCK_WRONG_S_MAX, "{line}");
    Member {
        name,
        mac,
        address,
        random,
        boot_id,
    }
}

#[test]
fn members_from_one_saved_state_are_each_their_own_and_boot_where_it_is_of_no_use() {
    let inputs = inputs_of_agents("members")
        .files([file!(), "tests/lab/services.bash"])
        .packages(["dnsmasq-base", "haproxy", "iproute2", "nftables"]);
    let Some(record) = Record::unless_passed(inputs) else {
        return;
    };
    let output = tempfile::tempdir().expect("a temporary folder");
    let lab = Lab {
        limit_s: 900,
        log: "agent.log",
        ..Lab::default()
    };
    run_in_lab(&lab, output.path(), || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/members");
        Ok([script.into(), host_runner()?.into(), tiny_image_state()?.into()].into())
    });
    let read =
        |file| std::fs::read_to_string(output.path().join(file)).expect("the script noted what came of it");
    assert_eq!(
        read("states.txt"),
        "first: 0 restored, 1 saved, 0 unfit\n\
         two more: 2 restored, 1 saved, 0 unfit\n\
         cut short: 2 restored, 1 saved, 0 unfit\n\
         faulty: 0 restored, 1 saved, 1 unfit\n"
    );
    let said = read("members.txt");
    let members: Vec<Member<'_>> = said.lines().map(member).collect();
    let [one, other] = members.as_slice() else {
        panic!("not two members: {said}");
    };
    assert_ne!(one.name, other.name);
    assert_ne!(one.mac, other.mac);
    assert_ne!(one.address, other.address);
    assert_ne!(one.random, other.random);
    assert_ne!(one.boot_id, other.boot_id);
    record.passed();
}
