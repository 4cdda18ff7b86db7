//! Tests who is granted a storage server, and in a real kernel what that server then sees of a guest.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{AppResources, Firewall};
use serde_json::{Value, json};
use support::{Process, TestHost, run, wait_until};

use super::NetworkPlan;
use super::firewall::{self, tests::nic};
use super::storage_access::{StorageAccess, grants};
use crate::state::db::{AppRecord, InstanceRecord};

const NAS: &str = "192.0.2.5";
/// A second address of the same server, which the pool does not know.
const OTHER_SERVER: &str = "192.0.2.6";
const NFS: u16 = 2049;
const SMB: u16 = 445;
const WEB: u16 = 80;

/// What a server sees of a guest that connects from a privileged port.
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    Nothing,
    UnprivilegedPort,
    PrivilegedPort,
}

/// A host between a guest and a stand-in for a NAS, which tells each client its port.
struct Site {
    _servers: Vec<Process>,
    host: TestHost,
    guest: TestHost,
    _nas: TestHost,
}

impl Site {
    fn new() -> Self {
        let [host, guest, nas] = [(); 3].map(|()| TestHost::new().unwrap());
        host.add_veth_pair("pond77-1-1", &guest, "nic").unwrap();
        host.add_veth_pair("lan", &nas, "nic").unwrap();

        let shell =
            |namespace: &TestHost, script: &str| run(namespace.command("sh").args(["-ec", script])).unwrap();
        shell(
            &host,
            "ip address add 10.77.0.1/32 dev pond77-1-1; ip route add 10.77.1.1/32 dev pond77-1-1
             ip address add 192.0.2.1/24 dev lan; echo 1 >/proc/sys/net/ipv4/ip_forward
             echo 0 >/proc/sys/net/ipv4/icmp_ratelimit",
        );
        shell(
            &guest,
            "ip address add 10.77.1.1/32 dev nic; ip route replace default via 10.77.0.1 dev nic onlink",
        );
        shell(
            &nas,
            &format!("ip address add {NAS}/24 dev nic; ip address add {OTHER_SERVER}/24 dev nic"),
        );

        let servers = [NFS, SMB, WEB].map(|port| Self::serve(&nas, port));
        Self {
            _servers: servers.into(),
            host,
            guest,
            _nas: nas,
        }
    }

    /// Starts a web server whose page is the client's port.
    fn serve(nas: &TestHost, port: u16) -> Process {
        let script = nas.dir().join("cgi-bin/port");
        std::fs::create_dir_all(script.parent().unwrap()).unwrap();
        std::fs::write(&script, "#!/bin/sh\nprintf '\\r\\n%s' \"$REMOTE_PORT\"\n").unwrap();
        run(nas.command("chmod").arg("+x").arg(&script)).unwrap();

        let mut server = nas.command("busybox");
        server
            .args(["httpd", "-f", "-p", &port.to_string(), "-h"])
            .arg(nas.dir());
        let server = Process::start("httpd", &mut server, &nas.dir().join(format!("{port}.log"))).unwrap();
        let is_up = || Self::client_port(nas, NAS, port);
        wait_until("the server listens", Duration::from_secs(30), is_up).unwrap();
        server
    }

    fn client_port(client: &TestHost, server: &str, port: u16) -> Option<u16> {
        let mut curl = client.command("curl");
        curl.args([
            "-s",
            "--noproxy",
            "*",
            "--max-time",
            "20",
            "--local-port",
            "665-1023",
        ]);
        let page = run(curl.arg(format!("http://{server}:{port}/cgi-bin/port"))).ok()?;
        page.trim().parse().ok()
    }

    /// Loads the firewall with the grants of `record`, which becomes the instance of the NIC `owner`.
    fn load(&self, mut record: InstanceRecord, group: &Firewall, owner: u8) {
        record.id = nic(owner, None).instance;
        let grants = grants(&record, group).into_iter();
        let plan = NetworkPlan {
            nics: vec![nic(1, None), nic(2, None)],
            storage: StorageAccess {
                servers: BTreeSet::from([NAS.parse().unwrap(), "2001:db8::5".parse().unwrap()]),
                grants: grants
                    .map(|grant| grant.at(grant.server.parse().unwrap()))
                    .collect(),
            },
            ..NetworkPlan::default()
        };

        let file = self.host.dir().join("rules");
        std::fs::write(&file, firewall::render(&plan)).unwrap();
        run(self.host.command("nft").arg("-f").arg(file)).unwrap();
    }

    fn seen(&self, server: &str, port: u16) -> Seen {
        match Self::client_port(&self.guest, server, port) {
            None => Seen::Nothing,
            Some(..1024) => Seen::PrivilegedPort,
            Some(_) => Seen::UnprivilegedPort,
        }
    }
}

fn instance() -> InstanceRecord {
    crate::state::testing::record(128, 16)
}

fn instance_in_group() -> InstanceRecord {
    let mut record = instance();
    record.spec.placement.group = Some("mei-1".to_owned());
    record
}

fn share(kind: &str, server: &str) -> AppResources {
    let location = json!({"kind": kind, "server": server, "path": "media"});
    serde_json::from_value(json!({"paths": {"/mnt/media": location}})).unwrap()
}

fn app(shares: &[AppResources]) -> InstanceRecord {
    let mut app = AppRecord::default();
    for resources in shares {
        app.set_resources(resources.clone());
    }

    let mut record = instance();
    record.intent.app = Some(Box::new(app));
    record
}

/// Returns a firewall with a rule that accepts everything to [`NAS`], except for what `changes` replaces.
fn accepting(changes: &Value) -> Firewall {
    let mut rule = json!({"direction": "out", "action": "accept", "cidr": NAS});
    for (name, value) in changes.as_object().unwrap() {
        rule[name] = value.clone();
    }
    serde_json::from_value(json!({"rules": [rule]})).unwrap()
}

#[test]
fn guest_passes_for_its_host_only_where_that_was_granted() {
    use Seen::{Nothing, PrivilegedPort, UnprivilegedPort};

    let site = Site::new();
    let no_rules = Firewall::default();
    let targets = [(NAS, NFS), (NAS, SMB), (NAS, WEB), (OTHER_SERVER, NFS)];
    let seen = || targets.map(|(server, port)| site.seen(server, port));
    let closed = [Nothing, Nothing, UnprivilegedPort, UnprivilegedPort];

    site.load(instance(), &no_rules, 1);
    assert_eq!(seen(), closed);

    site.load(app(&[share("nfs", NAS)]), &no_rules, 2);
    assert_eq!(seen(), closed, "the grant is another instance's");

    site.load(app(&[share("nfs", NAS)]), &no_rules, 1);
    assert_eq!(
        seen(),
        [PrivilegedPort, PrivilegedPort, PrivilegedPort, UnprivilegedPort]
    );

    site.load(
        app(&[share("smb", NAS), share("nfs", OTHER_SERVER)]),
        &no_rules,
        1,
    );
    assert_eq!(
        seen(),
        [Nothing, PrivilegedPort, UnprivilegedPort, PrivilegedPort]
    );

    site.load(
        instance_in_group(),
        &accepting(&json!({"protocol": "tcp", "ports": "2049,2000-3000"})),
        1,
    );
    assert_eq!(
        seen(),
        [PrivilegedPort, Nothing, UnprivilegedPort, UnprivilegedPort]
    );
}

#[test]
fn only_an_outbound_exception_for_one_address_is_a_grant() {
    let is_grant = |changes: &Value| !grants(&instance_in_group(), &accepting(changes)).is_empty();

    for changes in [
        json!({}),
        json!({"cidr": "192.0.2.5/32"}),
        json!({"cidr": "2001:db8::5"}),
    ] {
        assert!(is_grant(&changes), "{changes}");
    }
    for changes in [
        json!({"cidr": null}),
        json!({"cidr": "192.0.2.0/24"}),
        json!({"cidr": "2001:db8::/32"}),
        json!({"direction": "in"}),
        json!({"action": "drop"}),
        json!({"enabled": false}),
        json!({"interface": "lan"}),
        json!({"protocol": "icmp"}),
        json!({"protocol": "udp", "ports": "53"}),
    ] {
        assert!(!is_grant(&changes), "{changes}");
    }
}

#[test]
fn rule_that_a_restricted_caller_could_have_set_is_no_grant() {
    for (mut record, by_owner, is_grant) in [
        (instance(), false, true),
        (instance(), true, false),
        // Release 0.4.0 marked no rule as an owner's.
        (instance_in_group(), false, false),
    ] {
        record.spec.firewall = Some(Box::new(accepting(&json!({"by_owner": by_owner}))));
        assert_eq!(!grants(&record, &Firewall::default()).is_empty(), is_grant);
    }
}
