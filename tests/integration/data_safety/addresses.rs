//! Addresses outlive hosts, and hosts outlive their LAN addresses.

use api::{DiskSpec, Mib, Problem};

use super::cluster::{Cluster, HOSTS, HostSlot};
use super::hosts::run_script;
use crate::cluster_setup::wait_for_peers;

/// Starts a pool whose instance has migrated from the first host to the second.
async fn cluster_after_migration() -> Cluster {
    let mut cluster = Cluster::start(false).await;
    cluster.create(vec![DiskSpec::new(Mib(8))]).await;
    cluster.wait_until_running(0).await;
    cluster.migrate(0, 1).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn address_stays_reserved_while_its_host_is_off_and_the_issuer_reboots() {
    let mut cluster = cluster_after_migration().await;
    let address = cluster.wait_for_address(1, cluster.id).await;
    for host in HOSTS {
        cluster.power_off(host);
    }
    cluster.power_on(0);
    assert_ne!(cluster.create_bystander(0, "scratch").await.1, address);
}

mod long {
    use super::*;

    /// Gives every host an address in another subnet, as a new router does.
    fn renumber_lan(cluster: &Cluster, subnet: u8) {
        for host in HOSTS {
            let address = format!("198.19.{subnet}.{}/24", 10 + host);
            let script = format!("ip -4 address flush dev to-switch; ip address add {address} dev to-switch");
            run_script(&cluster.hosts[host].netns, &script);
        }
    }

    async fn duplicates(cluster: &Cluster, host: HostSlot) -> Vec<Problem> {
        let mut problems = cluster.problems(host).await;
        problems.retain(|problem| matches!(problem, Problem::DuplicateAddress { .. }));
        problems
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn duplicate_is_reported_until_the_newer_instance_is_gone() {
        let mut cluster = cluster_after_migration().await;
        let address = cluster.wait_for_address(1, cluster.id).await;
        for host in HOSTS {
            cluster.power_off(host);
        }
        // The issuer forgets the address, as an older agent does.
        let file = cluster.hosts[0].agent.state_dir().join("addresses.json");
        let stored = std::fs::read(&file).expect("the table is stored");
        let mut table: serde_json::Value = serde_json::from_slice(&stored).expect("the table is JSON");
        table["reservations"] = serde_json::json!([]);
        std::fs::write(&file, table.to_string()).expect("the table is written");
        cluster.power_on(0);
        let (scratch, given) = cluster.create_bystander(0, "scratch").await;
        assert_eq!(given, address);

        cluster.power_on(1);
        let expected = [Problem::DuplicateAddress {
            address: address.to_string(),
            instances: vec!["db".to_owned(), "scratch".to_owned()],
        }];
        for host in [0, 1] {
            let is_reported = async || (duplicates(&cluster, host).await == expected).then_some(());
            cluster.wait("the duplicate is reported", is_reported).await;
        }
        assert_eq!(cluster.wait_for_address(1, cluster.id).await, address);
        cluster.delete(0, scratch).await;
        let is_resolved = async || duplicates(&cluster, 1).await.is_empty().then_some(());
        cluster.wait("the problem has ended", is_resolved).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn protected_instance_starts_again_after_all_lan_addresses_change() {
        let mut cluster = Cluster::with_replica(true).await;
        for host in HOSTS {
            cluster.power_off(host);
        }
        renumber_lan(&cluster, 8);
        for (host, hours) in [(0, -9000), (1, 9000)] {
            cluster.set_clock(host, hours).await;
        }
        for host in HOSTS {
            cluster.power_on(host);
        }
        cluster.append(0).await;

        renumber_lan(&cluster, 9);
        for agent_host in &cluster.hosts {
            let knows_all = async || {
                let pool = agent_host.client.pool(&agent_host.context).await.ok()?;
                let addresses = pool.members.iter().flat_map(|member| &member.addresses);
                let new = addresses.filter(|address| address.to_string().starts_with("198.19.9."));
                (new.count() == HOSTS.len()).then_some(())
            };
            cluster
                .wait("the host has heard from both peers", knows_all)
                .await;
        }
        cluster.append(0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn removed_host_that_returns_to_another_lan_revives_nothing_and_stays_removed() {
        let mut cluster = Cluster::with_replica(false).await;
        cluster.power_off(0);
        cluster
            .promote_replica(1, false)
            .await
            .expect("replica is promoted");
        cluster.wait_until_running(1).await;
        cluster.remove_host(0).await;
        cluster.delete(1, cluster.id).await;
        renumber_lan(&cluster, 8);

        cluster.power_on(0);
        cluster.wait_for_orphan(0, "0").await;
        assert_eq!(cluster.instance(0).await, None);
        for host in [1, 2] {
            wait_for_peers(&cluster.hosts[host], 1).await;
        }
    }
}
