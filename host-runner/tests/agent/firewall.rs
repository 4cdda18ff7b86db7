//! Firewall rules and UDP port forwards on a host with user-mode networking, and the `firewall` command.

use std::net::UdpSocket;

use api::{ErrorCode, Firewall, FirewallAction, GroupFirewall, Instance, PortForwardSpec, RunState};
use hyper::{Method, StatusCode};
use serde_json::json;
use uuid::Uuid;

use crate::management_cli::run_cli;
use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request};

async fn firewall_command(agent: &TestAgent, line: &str) -> Result<String, String> {
    let arguments: Vec<&str> = std::iter::once("firewall").chain(line.split(' ')).collect();
    let (succeeded, stdout, stderr) = run_cli(agent, &arguments).await;
    if succeeded { Ok(stdout) } else { Err(stderr) }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_edit_group_rules_which_survive_a_crash() {
    let mut agent = TestAgent::start(AgentOptions::default()).await;
    for line in [
        "add group:db in accept --protocol tcp --ports 5432 --peer-group web",
        "add group:db out drop --cidr 192.0.2.0/24 --comment office",
        "add group:db in reject --protocol icmp --position 1",
        "move group:db 3 1",
        "remove group:db 2",
        "disable group:db 1",
        "policy group:db --inbound drop",
    ] {
        firewall_command(&agent, line).await.unwrap();
    }
    for (line, error) in [
        ("remove group:db 3", "there is no rule 3"),
        ("add group:db in drop --cidr 192.0.2.7/24", "rule 3, cidr: "),
        ("add group:DB in drop", "may have only a-z"),
    ] {
        let stderr = firewall_command(&agent, line).await.unwrap_err();
        assert!(stderr.contains(error), "{stderr}");
    }
    agent.sigkill();
    agent.launch().await;
    let shown = firewall_command(&agent, "show group:db --json").await.unwrap();
    let expected = json!({"inbound_policy": "drop", "outbound_policy": "accept", "rules": [
        {"direction": "out", "action": "drop", "cidr": "192.0.2.0/24", "comment": "office", "enabled": false},
        {"direction": "in", "action": "accept", "protocol": "tcp", "ports": "5432", "group": "web", "enabled": true},
    ]});
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&shown).unwrap(),
        expected
    );
    let table = firewall_command(&agent, "show group:db").await.unwrap();
    assert!(
        table.contains("1 (disabled)") && table.contains("group:web"),
        "{table}"
    );

    let stale: Vec<GroupFirewall> = agent.get("/v1/firewall-groups").await;
    firewall_command(&agent, "clear group:db").await.unwrap();
    let merged = agent
        .call(Method::PATCH, "/v1/firewall-groups", json!(stale[0]).to_string())
        .await;
    assert_eq!(merged.status, StatusCode::NO_CONTENT);
    assert_eq!(
        firewall_command(&agent, "groups --json").await.unwrap().trim(),
        "[]"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn user_mode_guest_forwards_udp_and_never_runs_silently_without_its_rules() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let (id, mut request) = (Uuid::now_v7(), tiny_request("dns"));
    let udp_port = |guest| PortForwardSpec {
        guest,
        ..PortForwardSpec::default()
    };
    request.spec.placement.group = Some("lab".to_owned());
    request.spec.udp_ports = Some(vec![udp_port(53)]);
    let mut filtered = request.clone();
    filtered.spec.firewall = Some(Box::new(Firewall {
        inbound_policy: FirewallAction::Drop,
        ..Firewall::default()
    }));
    (agent.create(id, &filtered).await).expect_error(StatusCode::CONFLICT, ErrorCode::NoNetwork);
    (agent.create(id, &request).await).expect::<Instance>(StatusCode::CREATED);
    let is_bound = |port: u16| UdpSocket::bind(("127.0.0.1", port)).is_err();
    let first = agent.wait_for_state(id, RunState::Running).await.udp_ports[0].host;
    assert!(is_bound(first));

    (request.generation, request.spec.udp_ports) = (2, Some(vec![udp_port(123)]));
    (agent.create(id, &request).await).expect::<Instance>(StatusCode::OK);
    eventually(
        "the running guest gets the new forward",
        DEFAULT_TIMEOUT,
        async || {
            let port = agent.instance(id).await.udp_ports.pop()?;
            // Binding the new port to test it could take it from the hypervisor.
            let sockets = std::fs::read_to_string("/proc/net/udp").ok()?;
            let has = |port: u16| sockets.contains(&format!("0100007F:{port:04X} "));
            (port.guest == 123 && has(port.host) && (port.host == first || !has(first))).then_some(())
        },
    )
    .await;

    let refusal = firewall_command(&agent, "policy dns --inbound drop")
        .await
        .unwrap_err();
    assert!(refusal.contains("user-mode networking"), "{refusal}");
    firewall_command(&agent, "policy group:lab --inbound drop")
        .await
        .unwrap();
    let shown = firewall_command(&agent, "show dns").await.unwrap();
    assert!(shown.contains("not in effect"), "{shown}");
    eventually("the instance has a warning", DEFAULT_TIMEOUT, async || {
        let failure = agent.instance(id).await.failure;
        failure.filter(|failure| failure.message.contains("firewall rules are not in effect"))
    })
    .await;
    agent.post_action(id, "restart", r#"{"mode": "force"}"#).await;
    let failure = agent.wait_for_state(id, RunState::Failed).await.failure.unwrap();
    assert!(failure.message.contains("firewall rules"), "{}", failure.message);
}
