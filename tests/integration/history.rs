//! Incidents, and the history that follows an instance through a migration and a failover.

mod long {
    use std::path::Path;

    use api::{
        AffectedState, DiskSpec, FailedHostState, Incident, IncidentNotification, InstanceEventKind,
        InstanceSpec, Metric, MetricsRange, Mib, NotificationTarget, RemainingStepKind, TaskKind, TaskState,
        Timestamp,
    };
    use support::wait_until_async;
    use uuid::Uuid;

    use crate::agent_host::{AgentHost, BOOT_TIMEOUT};
    use crate::failover::{protect_instance, set_link_state, start_ha_pool, wait_for_incident};
    use crate::migration::migrate;

    /// Appends the body of each request to the file in its argument, as one line.
    const WEBHOOK: &str = r"
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open(sys.argv[1], 'ab') as file:
            file.write(self.rfile.read(int(self.headers['content-length'])) + b'\n')
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(('127.0.0.1', 8080), Handler).serve_forever()
";

    /// Returns the notifications that mention a host failure or replication. The test computer may have other problems.
    fn notifications(file: &Path) -> Vec<serde_json::Value> {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let lines = text
            .lines()
            .filter(|line| line.contains("machine_silent") || line.contains("replication_"));
        lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Waits until the instance's history on `host` has these events in this order, and a task of `kind` that succeeded.
    async fn wait_for_history(host: &AgentHost, id: Uuid, events: &[InstanceEventKind], kind: TaskKind) {
        let mut last = None;
        let wait = wait_until_async(
            "the history has followed the instance",
            BOOT_TIMEOUT,
            async || {
                let history = last.insert(host.client.instance_history(&host.context, id).await.ok()?);
                let has_events = history.events.iter().rev().map(|event| &event.kind).eq(events);
                let mut tasks = history
                    .tasks
                    .iter()
                    .map(|entry| (entry.task.kind, entry.task.state));
                (has_events && tasks.any(|task| task == (kind, TaskState::Succeeded))).then_some(())
            },
        );
        let outcome = wait.await;
        outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", host.agent.log()));
    }

    /// Returns the start of the first step in which the instance's memory was measured.
    async fn first_sample(host: &AgentHost, id: Uuid) -> Option<Timestamp> {
        let history = host
            .client
            .instance_metrics(&host.context, id, MetricsRange::Hour)
            .await
            .ok()?;
        let step = history
            .series(Metric::Memory)?
            .points
            .iter()
            .position(Option::is_some)?;
        Timestamp::from_unix_ms(
            history.start.unix_ms() + i64::try_from(step).ok()? * i64::from(history.step_s) * 1000,
        )
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failure_is_notified_once_and_history_outlives_the_hosts() {
        use InstanceEventKind::{Arrived, Created, FailedOver, Started};
        let ([atlas, borea, cygnus], _switch) = start_ha_pool().await;
        let received = tempfile::NamedTempFile::new().expect("file is created");
        let webhooks = [&borea, &cygnus].map(|host| {
            let mut python = host.netns.command("python3");
            let started = python.args(["-c", WEBHOOK]).arg(received.path()).spawn();
            started.expect("webhook starts")
        });
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = cygnus.create_instance_with("web-1", with_disk).await;
        let sampled = wait_until_async("metrics are recorded", BOOT_TIMEOUT, async || {
            first_sample(&cygnus, id).await
        });
        let sampled_at = sampled.await.expect("metrics are recorded");
        let target = NotificationTarget {
            target: Some("http://127.0.0.1:8080/".to_owned()),
            generation: 1,
        };
        for host in [&borea, &cygnus] {
            let set = host.client.set_notification_target(&host.context, &target).await;
            set.expect("target is set");
        }
        cygnus.wait_until_ready(id).await;
        migrate(&cygnus, &atlas, id).await;
        wait_for_history(&atlas, id, &[Created, Started, Arrived], TaskKind::Migration).await;
        protect_instance(&atlas, &borea, id).await;
        // This instance loses its replica, which is part of the same incident.
        let other = cygnus.create_instance_with("wiki", with_disk).await;
        cygnus.wait_until_ready(other).await;
        protect_instance(&cygnus, &atlas, other).await;

        let failed = atlas.info().await.id;
        set_link_state(&atlas, "down");
        atlas.netns.cut_power().expect("host powers off");
        wait_for_incident(&cygnus, "the countdown runs", |incident| {
            incident.failover_in_s.is_some()
        })
        .await;
        let is_told = |incident: &Incident| {
            incident.notification == IncidentNotification::Sent && incident.instances[0].is_protected
        };
        let incident = wait_for_incident(&cygnus, "the instance is protected again", is_told).await;
        let states: Vec<_> = incident.instances.iter().map(|instance| instance.state).collect();
        assert_eq!(states, [AffectedState::FailedOver, AffectedState::ReplicaLost]);
        assert_eq!(incident.remaining[0].kind, RemainingStepKind::RestoreHost);
        let [summary] = notifications(received.path())
            .try_into()
            .expect("one notification");
        let text = summary["text"].as_str().expect("notification has a text");
        assert!(text.contains("web-1 failed over to"), "{text}");

        let removed = borea
            .client
            .remove_pool_member(&borea.context, failed, true)
            .await;
        removed.expect("host is removed");
        for host in [&borea, &cygnus] {
            let is_removed = |incident: &Incident| incident.host_state == FailedHostState::Removed;
            wait_for_incident(host, "the removal is recorded", is_removed).await;
        }
        wait_for_history(
            &borea,
            id,
            &[Created, Started, Arrived, FailedOver, Started],
            TaskKind::Migration,
        )
        .await;
        assert_eq!(first_sample(&borea, id).await, Some(sampled_at));
        let tasks = borea
            .client
            .tasks(&borea.context)
            .await
            .expect("tasks are listed");
        let new_owner = Some(borea.info().await.id);
        assert!(
            tasks.iter().any(|task| task.target.destination == new_owner),
            "{tasks:#?}"
        );
        for mut webhook in webhooks {
            webhook
                .kill()
                .and_then(|()| webhook.wait())
                .expect("webhook stops");
        }
    }
}
