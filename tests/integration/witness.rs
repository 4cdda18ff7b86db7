//! Two hosts and the witness container: the loss of any one of them keeps the quorum.

use api::{ErrorCode, InviteWitness};

use crate::agent_host::AgentHost;
use crate::cluster_setup::connect_pool;

/// Its agent could be one that drops the witness from the cluster configuration.
#[tokio::test(flavor = "multi_thread")]
async fn first_witness_is_refused_while_a_host_is_off() {
    let hosts = [AgentHost::new(), AgentHost::new()];
    let _switch = connect_pool(&hosts).await;
    let [atlas, borea] = &hosts;
    borea.netns.cut_power().expect("host powers off");

    let request = InviteWitness {
        address: "198.19.7.3".to_owned(),
    };
    let refusal = atlas
        .client
        .invite_witness_container(&atlas.context, request)
        .await;
    let refusal = refusal.expect_err("the witness is refused").to_api();
    assert_eq!(refusal.code, ErrorCode::Unreachable);
    assert!(
        refusal.message.contains("machine-2 does not respond"),
        "{refusal}"
    );
}

mod long {
    use api::{ErrorCode, HaState, Problem, WitnessState};
    use support::wait_until_async;

    use crate::agent_host::read_marker;
    use crate::failover::{
        create_protected_instance, predict_recovery, set_link_state, wait_for_instance, wall_clock,
    };
    use crate::witness_container::{Office, WITNESS_TIMEOUT, invite, lacks_container_tools};

    #[tokio::test(flavor = "multi_thread")]
    async fn restarted_container_lets_an_instance_fail_over() {
        if lacks_container_tools() {
            return;
        }
        let mut office = Box::pin(Office::start()).await;
        let ([atlas, borea], nas) = (&office.hosts, &mut office.nas);
        let id = create_protected_instance(atlas, borea, "web-1").await;
        assert!(
            predict_recovery([atlas, borea], id, wall_clock())
                .await
                .fails_over()
        );
        println!("the container uses {} MiB", nas.memory_mib());

        assert!(nas.stop("TERM"), "the container ends in order");
        nas.wait_for_state(borea, WitnessState::Unavailable).await;
        nas.start(&office.compose, "first");
        nas.wait_for_state(borea, WitnessState::Voting).await;

        // This is the host that issued the code.
        set_link_state(atlas, "down");
        atlas.netns.cut_power().expect("host powers off");
        wait_for_instance(borea, id, "the instance fails over", |instance| {
            instance.recovered.is_some()
        })
        .await;
        borea.wait_until_ready(id).await;
        assert!(read_marker(borea, id).await.contains("kept"));

        let refusal = borea.client.remove_witness_container(&borea.context).await;
        assert_eq!(
            refusal.expect_err("the quorum needs the witness").to_api().code,
            ErrorCode::WrongState
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn used_code_is_refused_and_a_new_one_replaces_the_witness() {
        if lacks_container_tools() {
            return;
        }
        let mut office = Box::pin(Office::start()).await;
        let ([atlas, borea], nas) = (&office.hosts, &mut office.nas);

        nas.stop("KILL");
        nas.start(&office.compose, "second");
        nas.wait_for(atlas, |status| {
            let trouble = status.trouble.as_deref().unwrap_or_default();
            trouble.contains("lacks the key with which it joined")
        })
        .await;

        let alerted = wait_until_async(
            "the leader has quorum and raises an alert",
            WITNESS_TIMEOUT,
            async || {
                [atlas.info().await, borea.info().await].into_iter().find(|info| {
                    let mut problems = info.health.iter().flat_map(|health| &health.problems);
                    let has_quorum = info
                        .failover
                        .as_ref()
                        .is_some_and(|ha| ha.state == HaState::Ready);
                    has_quorum
                        && problems.any(|problem| matches!(problem, Problem::WitnessUnavailable { .. }))
                })
            },
        );
        alerted.await.expect("the missing witness is reported");

        nas.stop("TERM");
        nas.start(&invite(borea).await, "second");
        for host in [borea, atlas] {
            nas.wait_for_state(host, WitnessState::Voting).await;
        }
    }
}
