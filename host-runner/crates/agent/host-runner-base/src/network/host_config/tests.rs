use std::path::Path;

use api::InterfaceChange;
use serde_json::{Value, from_value, json};
use uuid::Uuid;

use super::*;

const MAC: &str = "02:00:00:00:00:01";

fn master(name: &str, kind: MasterKind, other_ports: &[&str]) -> Master {
    Master {
        name: name.to_owned(),
        kind,
        primary: "eno1".to_owned(),
        other_ports: argv(other_ports),
        mac: MAC.to_owned(),
        mtu: None,
    }
}

fn bond() -> Master {
    master("bond0", MasterKind::Bond(BondMode::ActiveBackup), &["eno2"])
}

fn bridge() -> Master {
    master("br0", MasterKind::Bridge, &[])
}

fn one_file(path: &str, text: &str) -> Files {
    Files::from([(path.into(), text.to_owned())])
}

fn sources(pairs: &[(&str, &str)]) -> Sources {
    pairs
        .iter()
        .map(|(name, path)| ((*name).to_owned(), PathBuf::from(path)))
        .collect()
}

fn written<'a>(plan: &'a Plan, path: &str) -> &'a str {
    &plan.after.files[Path::new(path)]
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

#[test]
fn ifupdown_moves_the_debian_installers_dhcp_with_its_duid() {
    let text = "source /etc/network/interfaces.d/*\n\nauto lo\niface lo inet loopback\n\n# The primary network interface\n\
        allow-hotplug eno1\niface eno1 inet dhcp\n# This is an autoconfigured IPv6 interface\niface eno1 inet6 auto\n";
    let mut files = one_file(ifupdown::MAIN_FILE, text);
    files.extend(one_file(
        "/var/lib/dhcp/dhclient.eno1.leases",
        "default-duid \"abc\";\nlease {\n}\n",
    ));

    let plan = ifupdown::plan(&Edit::Create(bond()), files).unwrap();

    let after = written(&plan, ifupdown::MAIN_FILE);
    assert_has(
        after,
        &[
            "auto lo\niface lo inet loopback\n\n# The primary network interface\n",
            "iface eno1 inet manual\n\nauto eno2\niface eno2 inet manual\n",
            "auto bond0\niface bond0 inet dhcp\n    bond-slaves eno1 eno2\n    bond-mode active-backup\n",
            "hwaddress ether 02:00:00:00:00:01\niface bond0 inet6 auto\n",
        ],
    );
    assert!(!after.contains("allow-hotplug"), "{after}");
    assert_eq!(
        written(&plan, "/var/lib/dhcp/dhclient.bond0.leases"),
        "default-duid \"abc\";\n"
    );
    assert_eq!(plan.before.files, one_file(ifupdown::MAIN_FILE, text));
}

#[test]
fn ifupdown_moves_routes_and_dns_there_and_back_and_leaves_the_nics_options() {
    let text = "auto lo eno1\niface eno1 inet static\n\taddress 192.0.2.10/24\n\tdns-nameservers 192.0.2.2\n\
        \tpost-up /sbin/ethtool -s eno1 wol g\n\tup ip route add 10.0.0.0/8 via 192.0.2.3 dev eno1\n";
    let addressing = |name: &str| {
        format!(
            "iface {name} inet static\n    address 192.0.2.10/24\n    dns-nameservers 192.0.2.2\n    \
             up ip route add 10.0.0.0/8 via 192.0.2.3 dev {name}\n"
        )
    };

    let created = ifupdown::plan(&Edit::Create(bridge()), one_file(ifupdown::MAIN_FILE, text)).unwrap();
    assert_has(
        written(&created, ifupdown::MAIN_FILE),
        &[
            "auto lo\n",
            "iface eno1 inet manual\n    post-up /sbin/ethtool -s eno1 wol g\n",
            &addressing("br0"),
        ],
    );

    let removed = ifupdown::plan(&Edit::Remove(bridge()), created.after.files).unwrap();
    assert_eq!(
        written(&removed, ifupdown::MAIN_FILE),
        format!(
            "auto lo\n\nauto eno1\n{}    post-up /sbin/ethtool -s eno1 wol g\n",
            addressing("eno1")
        )
    );
}

#[test]
fn ifupdown_refuses_what_it_cannot_assign_to_the_nic_or_the_address() {
    for line in [
        "pre-up /usr/local/bin/firewall",
        "up ip route add 10.0.0.0/8 dev eno1; /root/notify",
        "wpa-driver wired",
        "iface eno1:0 inet static",
        "mapping eno1",
    ] {
        let files = one_file(ifupdown::MAIN_FILE, &format!("iface eno1 inet dhcp\n{line}\n"));
        let refusal = ifupdown::plan(&Edit::Create(bridge()), files).unwrap_err();
        assert_has(&refusal.to_string(), &[line]);
    }
}

#[test]
fn ifupdown_includes_files_as_the_shell_and_run_parts_do() {
    let list = |dir: &Path| Vec::from(["eno1", "eno2.cfg", ".tmp1"].map(|name| dir.join(name)));
    let count = |text: &str| ifupdown::included_files(Path::new(ifupdown::MAIN_FILE), text, list).len();

    assert_eq!(count("source /etc/network/interfaces.d/*"), 2);
    assert_eq!(count("source interfaces.d/*.cfg"), 1);
    assert_eq!(count("source-directory interfaces.d"), 1);
}

#[test]
fn networkd_leaves_a_wildcard_file_and_keeps_the_iaid() {
    let path = "/etc/systemd/network/20-wired.network";
    let text =
        "[Match]\nName=en*\n\n[Link]\nMTUBytes=9000\n\n[Network]\nDHCP=yes\n\n[Route]\nGateway=192.0.2.3\n";
    let claimed = sources(&[("eno1", path), ("eno2", path)]);

    let plan = networkd::plan(&Edit::Create(bond()), one_file(path, text), &claimed, Some(7)).unwrap();

    assert!(plan.before.files.is_empty());
    assert_eq!(
        written(&plan, "/etc/systemd/network/00-eno2.network"),
        "[Match]\nName=eno2\n\n[Link]\nMTUBytes=9000\n\n[Network]\nBond=bond0\n"
    );
    assert_eq!(
        written(&plan, "/etc/systemd/network/00-bond0.network"),
        "[Match]\nName=bond0\n\n[Network]\nDHCP=yes\n\n[Route]\nGateway=192.0.2.3\n\n[DHCPv4]\nIAID=7\n"
    );
    assert_has(
        written(&plan, "/etc/systemd/network/00-bond0.netdev"),
        &[MAC, "Mode=active-backup"],
    );
}

#[test]
fn networkd_has_its_original_file_after_a_removal() {
    let path = "/etc/systemd/network/10-eno1.network";
    let files = one_file(
        path,
        "[Match]\nName=eno1\n\n[Network]\nAddress=192.0.2.10/24\nDNS=192.0.2.2\nDNS=192.0.2.3\n",
    );

    let created = networkd::plan(
        &Edit::Create(bridge()),
        files.clone(),
        &sources(&[("eno1", path)]),
        None,
    )
    .unwrap();
    let claimed = sources(&[("eno1", path), ("br0", "/etc/systemd/network/00-br0.network")]);
    let removed = networkd::plan(&Edit::Remove(bridge()), created.after.files, &claimed, None).unwrap();

    assert_eq!(removed.after.files, files);
}

#[test]
fn network_manager_makes_a_default_profile_a_lasting_port() {
    let path = "/run/NetworkManager/system-connections/Wired connection 1.nmconnection";
    let text = "[connection]\nid=Wired connection 1\nuuid=1234\ntype=ethernet\nautoconnect-priority=-999\nzone=work\n\n\
        [ethernet]\n\n[ipv4]\nmethod=auto\ndns=192.0.2.2;\n\n[ipv6]\nmethod=auto\n\n[.nmmeta]\nnm-generated=true\n";
    let claimed = sources(&[("eno1", path)]);

    let plan = network_manager::plan(
        &Edit::Create(bond()),
        one_file(path, text),
        &claimed,
        Uuid::now_v7,
    )
    .unwrap();

    let profile = |name: &str| {
        written(
            &plan,
            &format!("{}/{name}.nmconnection", network_manager::PROFILE_DIR),
        )
    };
    assert_has(
        profile("bond0"),
        &[
            "type=bond",
            "zone=work",
            MAC,
            "[ipv4]\nmethod=auto\ndns=192.0.2.2;\n",
        ],
    );
    assert_has(profile("eno1"), &["uuid=1234", "master=bond0\nslave-type=bond"]);
    assert_has(profile("eno2"), &["type=ethernet", "master=bond0"]);
    assert!(
        ["ipv4", "nmmeta", "-999"]
            .iter()
            .all(|part| !profile("eno1").contains(part))
    );
    assert!(!plan.after.files.contains_key(Path::new(path)));
    assert_eq!(plan.before.up[1].last().unwrap(), "1234");
}

#[test]
fn network_manager_refuses_ifcfg_files_and_port_authentication() {
    for (text, cause) in [
        ("DEVICE=eno1\nBOOTPROTO=dhcp\n", "nmcli connection migrate"),
        ("[connection]\nuuid=1\n[802-1x]\neap=tls;\n", "802.1X"),
    ] {
        let (files, claimed) = (one_file("/etc/eno1", text), sources(&[("eno1", "/etc/eno1")]));
        let refusal =
            network_manager::plan(&Edit::Create(bridge()), files, &claimed, Uuid::now_v7).unwrap_err();
        assert_has(&refusal.to_string(), &[cause]);
    }
}

#[test]
fn netplan_moves_the_ubuntu_installers_settings_there_and_back() {
    let path = "/etc/netplan/50-cloud-init.yaml";
    let text = "# Generated\nnetwork:\n  ethernets:\n    lan:\n      match: {macaddress: '02:00:00:00:00:01'}\n      \
        set-name: eno1\n      addresses:\n      - 192.0.2.10/24\n      routes:\n      - to: default\n  version: 2\n";
    let addressing = "      addresses: [192.0.2.10/24]\n";

    let created = netplan::plan(
        &Edit::Create(bridge()),
        one_file(path, text),
        &Sources::new(),
        Some(7),
    )
    .unwrap();
    let after = written(&created, path);
    assert_has(
        after,
        &[
            "# Generated\nnetwork:\n  version: 2\n",
            "interfaces: [lan]",
            "routes: [{to: default}]",
        ],
    );
    assert_has(after, &[&format!("    br0:\n{addressing}")]);
    assert_eq!(after.matches("addresses").count(), 1);
    assert_eq!(
        created.after.files[&netplan::iaid_path("br0")],
        "[DHCPv4]\nIAID=7\n"
    );

    let removed = netplan::plan(
        &Edit::Remove(bridge()),
        created.after.files,
        &Sources::new(),
        None,
    )
    .unwrap();
    assert_has(
        written(&removed, path),
        &["set-name: eno1", addressing, "bridges: {}"],
    );
    assert_eq!(removed.after.files.len(), 1);
}

#[test]
fn netplan_refuses_patterns_and_aliases() {
    let claimed = sources(&[("eno1", "/run/systemd/network/10-netplan-all.network")]);
    for (ethernets, cause) in [
        ("{all: {match: {name: 'en*'}, dhcp4: true}}", "by its name"),
        ("{eno1: &both {dhcp4: true}, eno2: *both}", "aliases"),
    ] {
        let files = one_file(
            "/etc/netplan/01.yaml",
            &format!("network:\n  ethernets: {ethernets}\n"),
        );
        let refusal = netplan::plan(&Edit::Create(bridge()), files, &claimed, None).unwrap_err();
        assert_has(&refusal.to_string(), &[cause]);
    }
}

fn resolve(change: Value) -> Result<Edit, ChangeError> {
    let nic = |name: &str| json!({"ifname": name, "link_type": "ether", "mtu": 1500, "address": "02:00:00:00:00:09"});
    let mut eno1 = nic("eno1");
    eno1["address"] = json!(MAC);
    eno1["addr_info"] = json!([{"local": "192.0.2.10", "prefixlen": 24, "scope": "global"}]);
    let vlan =
        json!({"ifname": "eno4.20", "link": "eno4", "link_type": "ether", "linkinfo": {"info_kind": "vlan"}});

    let links = Links {
        all: from_value(json!([eno1, nic("eno2"), nic("eno3"), nic("eno4"), vlan])).unwrap(),
        default_routes: from_value(json!([{"gateway": "192.0.2.1", "dev": "eno1"}])).unwrap(),
    };
    let change: InterfaceChange = from_value(change).unwrap();
    links.resolve(&change, &[("web".to_owned(), "eno3".to_owned())])
}

#[test]
fn nic_with_the_address_gives_a_bond_its_mac() {
    let edit = resolve(json!({"action": "create_bond", "name": "bond0", "ports": ["eno2", "eno1"]}));
    assert_eq!(edit.unwrap(), Edit::Create(bond()));
}

#[test]
fn unfit_requests_are_refused_with_the_reason() {
    let bridging = |name: &str, port: &str| json!({"action": "create_bridge", "name": name, "port": port});
    let addressing =
        |name: &str, address: &str| json!({"action": "set_address", "name": name, "address": address});

    for (change, cause) in [
        (bridging("br0", "eno3"), "used by web"),
        (bridging("br0", "eno4"), "eno4.20 is on eno4"),
        (bridging("br0", "eno9"), "no wired NIC"),
        (bridging("br0\nup id", "eno1"), "a name is"),
        (bridging("pond0", "eno1"), "reserved"),
        (
            json!({"action": "create_bond", "name": "b", "ports": ["eno1", "eno1"]}),
            "different NICs",
        ),
        (
            json!({"action": "remove", "name": "eno1"}),
            "only a bond or a bridge",
        ),
        (addressing("eno1", "10.0.0.1/24"), "default route"),
        (
            addressing("eno2", "192.0.2.77/30"),
            "eno1 is already on that subnet",
        ),
        (addressing("eno2", "10.0.0.0/24"), "expected a host's"),
        (addressing("eno2", "10.0.0.1/24\nup id"), "expected a host's"),
    ] {
        assert_has(&resolve(change).unwrap_err().to_string(), &[cause]);
    }
}

#[test]
fn change_that_the_worker_gave_up_cannot_be_confirmed() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Journal::new(dir.path());
    journal
        .begin(&ifupdown::plan(&Edit::Create(bridge()), Files::new()).unwrap())
        .unwrap();
    assert!(journal.advance(Stage::Planned, Stage::Testing).unwrap());

    assert!(journal.advance(Stage::Testing, Stage::Undoing).unwrap());
    assert!(!journal.advance(Stage::Testing, Stage::Kept).unwrap());

    journal.clear().unwrap();
    assert_eq!(journal.stage(), Some(Stage::Undoing));
    assert_eq!(journal.plan().unwrap().name, "br0");
}
