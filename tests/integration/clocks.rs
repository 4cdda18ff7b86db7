//! Hosts whose clock jumps by a year.

use api::{CreateToken, DiskSpec, Mib, Problem, SetUsers, Timestamp, TokenRight, UserRole, UserSpec};
use support::{ExecTarget, wait_until_async};

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::chaos::faults::{set_clock_offset, start_host};

const YEAR_HOURS: i32 = 365 * 24;

fn in_days(days: i64) -> Option<Timestamp> {
    let since_epoch = std::time::UNIX_EPOCH.elapsed().ok()?;
    Timestamp::from_unix_ms(i64::try_from(since_epoch.as_millis()).ok()? + days * 24 * 60 * 60 * 1000)
}

async fn wait_for_clock_problem(host: &AgentHost, is_expected: impl Fn(Option<&Problem>) -> bool) {
    let is_clock =
        |problem: &&Problem| matches!(problem, Problem::ClockSkew { .. } | Problem::ClockJumped { .. });
    let reported = wait_until_async("the clock's state is reported", SETTLE_TIMEOUT, async || {
        let health = host.info().await.health?;
        is_expected(health.problems.iter().find(is_clock)).then_some(())
    });
    reported.await.expect("clock's state is reported");
}

fn restart(host: &mut AgentHost) {
    host.agent.kill();
    let restarted = host.agent.restart(ExecTarget::TestHost(&host.netns));
    restarted.expect("agent restarts");
}

/// Returns the secrets of a user and a token whose access ends in 30 days.
async fn grant_access(host: &AgentHost) -> [String; 2] {
    let users = SetUsers {
        users: vec![UserSpec {
            ends_at: in_days(30),
            ..UserSpec::new("mei", UserRole::Owner)
        }],
        update_existing: false,
    };
    let token = CreateToken {
        name: "ci".to_owned(),
        rights: vec![TokenRight::Look],
        groups: Vec::new(),
        ends_at: in_days(30),
    };
    let user = host.client.set_users(&host.context, &users).await;
    let token = host.client.create_token(&host.context, &token).await;
    let user_secret = user.expect("user is added").remove(0).secret;
    [
        user_secret.expect("user is new"),
        token.expect("token is created").secret,
    ]
}

async fn has_access(host: &AgentHost, secret: &str) -> bool {
    let client = host.client.as_user(secret);
    client.pool_instances(&host.context).await.is_ok()
}

/// Puts an instance in the recycle bin.
async fn delete_new_instance(host: &AgentHost, name: &str) {
    let (id, mut spec) = (
        uuid::Uuid::now_v7(),
        api::InstanceSpec::new(name, "tiny-linux", 1, Mib(128)),
    );
    spec.disks = vec![DiskSpec::new(Mib(4))];
    let request = api::CreateInstance {
        generation: 1,
        spec,
        start: false,
    };
    host.client
        .create(&host.context, id, &request)
        .await
        .expect("instance is created");
    let deleted = wait_until_async("the instance is in the recycle bin", SETTLE_TIMEOUT, async || {
        let instance = host.client.instance(&host.context, id).await;
        if instance.is_ok_and(|instance| instance.state == api::RunState::Stopped) {
            host.client.delete(&host.context, id).await.ok()?;
        }
        let bin = host.client.deleted_instances(&host.context).await.ok()?;
        bin.iter().any(|entry| entry.id == id).then_some(())
    });
    deleted.await.expect("instance is deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn jump_deletes_nothing_and_ends_no_access_and_the_host_recovers() {
    let mut host = start_host();
    let secrets = grant_access(&host).await;
    delete_new_instance(&host, "before").await;

    set_clock_offset(&host.netns, YEAR_HOURS);
    restart(&mut host);
    wait_for_clock_problem(&host, |problem| {
        matches!(problem, Some(Problem::ClockJumped { .. }))
    })
    .await;
    for secret in &secrets {
        assert!(has_access(&host, secret).await);
    }
    delete_new_instance(&host, "during").await;

    set_clock_offset(&host.netns, 0);
    let recovered = wait_until_async("no entry is dated in the future", SETTLE_TIMEOUT, async || {
        let bin = host.client.deleted_instances(&host.context).await.ok()?;
        bin.iter()
            .all(|entry| Some(entry.kept_until) < in_days(8))
            .then_some(bin)
    });
    let bin = recovered.await.expect("recycle bin recovers");
    assert!(bin.iter().map(|entry| &entry.spec.name).eq(["during", "before"]));
}

mod long {
    use super::*;
    use crate::cluster_setup::{form_cluster, wait_for_peers};

    #[tokio::test(flavor = "multi_thread")]
    async fn peer_disputes_a_wrong_clock_and_confirms_a_corrected_one() {
        let (atlas, mut borea) = (start_host(), start_host());
        let secrets = grant_access(&atlas).await;
        // Without its history, borea takes a clock that is a year ahead for the true time.
        borea.agent.kill();
        std::fs::remove_file(borea.agent.state_dir().join("clock.json")).expect("history is removed");
        set_clock_offset(&borea.netns, YEAR_HOURS);
        (borea.agent.restart(ExecTarget::TestHost(&borea.netns))).expect("agent restarts");
        atlas.netns.connect(&borea.netns).expect("hosts are connected");
        form_cluster(&[&atlas, &borea]).await;
        wait_for_peers(&atlas, 1).await;
        for (host, is_later) in [(&atlas, false), (&borea, true)] {
            wait_for_clock_problem(host, |problem| {
                matches!(problem, Some(Problem::ClockSkew { is_ahead, .. }) if *is_ahead == is_later)
            })
            .await;
        }
        assert!(has_access(&atlas, &secrets[0]).await);

        set_clock_offset(&atlas.netns, YEAR_HOURS);
        wait_for_clock_problem(&atlas, |problem| problem.is_none()).await;
        for secret in &secrets {
            assert!(!has_access(&atlas, secret).await, "the end date has passed");
        }
    }
}
