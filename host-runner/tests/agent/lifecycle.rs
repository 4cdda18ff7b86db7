//! The instance lifecycle with real guests: boot, stop, restart, hypervisor failures, and recovery after an
//! agent crash or a host reboot.

use api::{DiskSpec, ErrorCode, Instance, Mib, RunState, StopInstance};
use hyper::StatusCode;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use uuid::Uuid;

use crate::console::Console;
use crate::support::{
    AgentOptions, BOOT_TIMEOUT, DEFAULT_TIMEOUT, TestAgent, eventually, guest_pid, guest_pids, send_signal,
    tiny_request,
};

/// Fetches the web page that Tiny Linux serves, retrying until the guest's network is up.
async fn fetch_page(port: u16) -> String {
    eventually("the guest serves its web page", BOOT_TIMEOUT, async || {
        let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.ok()?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await.ok()?;
        let mut text = String::new();
        let read = stream.read_to_string(&mut text);
        tokio::time::timeout(DEFAULT_TIMEOUT, read).await.ok()?.ok()?;
        text.contains("200 OK").then_some(text)
    })
    .await
}

#[tokio::test]
async fn guest_boots_serves_http_stops_and_is_deleted() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let id = Uuid::now_v7();
    let mut body = tiny_request("whole-life");
    body.spec.disks = vec![DiskSpec::new(Mib(64))];
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    let ready = agent.wait_until_ready(id).await;
    assert_eq!(ready.state, RunState::Running);
    assert!(ready.boot_ms.is_some_and(|ms| ms > 0), "{ready:?}");
    assert!(ready.engine.is_some() && ready.started_at.is_some());
    assert!(fetch_page(ready.ports[0].host).await.contains("whole-life"));
    eventually("the guest's usage is sampled", DEFAULT_TIMEOUT, async || {
        agent.instance(id).await.usage
    })
    .await;

    let stopping: Instance = agent
        .post_action(id, "stop", r#"{"mode":"graceful"}"#)
        .await
        .expect(StatusCode::ACCEPTED);
    assert_eq!(
        (stopping.state, stopping.wanted_running),
        (RunState::Stopping, false)
    );
    let stopped = agent.wait_for_state(id, RunState::Stopped).await;
    assert!(!stopped.wanted_running && stopped.failure.is_none() && stopped.ports.is_empty());
    assert_eq!(guest_pid(id), None);
    // Stopping a stopped instance succeeds, also with an empty request body.
    for body in ["", "{}"] {
        let stopped = agent.post_action(id, "stop", body).await;
        stopped.expect::<Instance>(StatusCode::ACCEPTED);
    }
    assert_eq!(agent.instance(id).await.state, RunState::Stopped);
    assert_eq!(
        stopped.power_cut_after_ms, None,
        "the guest should shut down without being forced"
    );

    agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
    agent.wait_until_deleted(id).await;
    agent.assert_no_instances_remain().await;
}

#[tokio::test]
async fn restarted_agent_adopts_running_guest() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let before = agent.boot("survivor").await;
    let pid = guest_pid(before.id).unwrap();
    agent.sigkill();
    assert_eq!(
        guest_pid(before.id),
        Some(pid),
        "the guest should outlive the agent"
    );
    agent.launch().await;
    let after = agent.wait_until_ready(before.id).await;
    assert_eq!(
        guest_pid(before.id),
        Some(pid),
        "the guest should not be restarted"
    );
    assert_eq!(
        (after.started_at, after.boot_ms, &after.ports),
        (before.started_at, before.boot_ms, &before.ports)
    );
    let mut console = Console::open_shell(&agent, before.id).await;
    assert!(console.run("hostname").await.contains("survivor"));
    // The new agent can control the adopted guest.
    agent.stop_instance(before.id, &StopInstance::graceful()).await;
}

/// Kills the agent at various points of a launch. The next agent must end up with exactly one guest.
#[tokio::test]
async fn agent_crash_during_launch_leaves_exactly_one_guest() {
    crash_agent_during_launches([0, 1, 2, 4, 6, 8, 10, 15, 20, 30, 40, 60, 80, 120]).await;
}

async fn crash_agent_during_launches(delays_ms: impl IntoIterator<Item = u64>) {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    for delay_ms in delays_ms {
        let id = Uuid::now_v7();
        let mut body = tiny_request(&format!("launch-{delay_ms}"));
        body.start = false;
        agent
            .create(id, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.start_instance(id).await;
        tokio::time::sleep(std::time::Duration::from_millis(delay_ms)).await;
        agent.sigkill();
        agent.launch().await;
        let running = eventually("the guest is running", BOOT_TIMEOUT, async || {
            let instance = agent.instance(id).await;
            assert_ne!(
                instance.state,
                RunState::Failed,
                "after {delay_ms} ms: {:?}",
                instance.failure
            );
            (instance.state == RunState::Running && instance.started_at.is_some()).then_some(instance)
        })
        .await;
        assert_eq!(guest_pids(running.id).len(), 1, "after {delay_ms} ms");
        agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
        agent.wait_until_deleted(id).await;
        assert_eq!(guest_pids(running.id).len(), 0, "after {delay_ms} ms");
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn agent_crash_at_any_point_of_launch_leaves_one_guest() {
        crash_agent_during_launches(0..=120).await;
    }

    #[tokio::test]
    async fn stop_and_delete_complete_after_agent_crash_at_any_point() {
        crash_agent_during_stops_and_deletes(0..=60).await;
    }

    #[tokio::test]
    async fn guest_poweroff_while_agent_is_down_is_not_a_failure() {
        let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let instance = agent.boot("discreet").await;
        let mut console = Console::open_shell(&agent, instance.id).await;
        console
            .send_input("(sleep 2; poweroff) & echo dis''owned\n")
            .await;
        console.read_until("disowned").await;
        agent.sigkill();
        let runtime_dir = agent
            .runtime_dir()
            .join("instances")
            .join(instance.id.to_string());
        eventually("the guest has powered off", BOOT_TIMEOUT, async || {
            is_powered_off(&runtime_dir).await.then_some(())
        })
        .await;
        agent.launch().await;
        let stopped = agent.wait_for_state(instance.id, RunState::Stopped).await;
        assert!(!stopped.wanted_running && stopped.failure.is_none());
    }

    #[tokio::test]
    async fn hypervisor_killed_while_agent_is_down_fails_the_instance() {
        let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let instance = agent.boot("alone").await;
        agent.sigkill();
        send_signal(guest_pid(instance.id).unwrap(), Signal::KILL);
        agent.launch().await;
        let failed = agent.wait_for_state(instance.id, RunState::Failed).await;
        assert_eq!(failed.failure.unwrap().code, ErrorCode::EngineFailed);
    }

    #[tokio::test]
    async fn guest_that_misses_its_shutdown_deadline_stays_on_until_powered_off() {
        let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let id = agent.boot("mute").await.id;
        let pid = guest_pid(id).unwrap();
        let overdue = async |agent: &TestAgent| {
            eventually(
                "the instance reports the missed deadline",
                DEFAULT_TIMEOUT,
                async || {
                    let instance = agent.instance(id).await;
                    instance.overdue_shutdown().map(|_| instance)
                },
            )
            .await
        };

        send_signal(pid, Signal::STOP);
        agent
            .post_action(id, "stop", r#"{"mode":"graceful","deadline_ms":1000}"#)
            .await
            .expect::<Instance>(StatusCode::ACCEPTED);
        assert_eq!(overdue(&agent).await.state, RunState::Stopping);
        assert_eq!(guest_pid(id), Some(pid));

        agent.sigkill();
        agent.launch().await;
        overdue(&agent).await;
        assert_eq!(guest_pid(id), Some(pid));

        agent.stop_instance(id, &StopInstance::force()).await;
        let stopped = agent.wait_for_state(id, RunState::Stopped).await;
        assert!(stopped.failure.is_none());
        assert_eq!(guest_pid(id), None);
    }

    #[tokio::test]
    async fn slow_hypervisor_startup_is_tolerated() {
        // Simulate a slow host: QEMU creates its QMP socket, then does not respond for longer than the
        // command timeout.
        let agent = TestAgent::start(AgentOptions {
            qemu_script: Some(
                "#!/bin/sh\ncase \"$*\" in *-uuid*) (until [ -S qmp.sock ]; do sleep 0.01; done; kill -STOP $$; sleep 4; kill -CONT $$) & ;; esac\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n",
            ),
            ..AgentOptions::with_tiny_image()
        })
        .await;
        let instance = agent.boot("slow-to-start").await;
        assert_eq!(instance.state, RunState::Running);
        assert!(instance.failure.is_none());
    }

    /// A logout or shutdown terminates QEMU and the agent together, and QEMU may exit first.
    #[tokio::test]
    async fn guest_terminated_with_agent_restarts_after_reboot() {
        let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let original = agent.boot("meant").await;
        send_signal(guest_pid(original.id).unwrap(), Signal::TERM);
        eventually(
            "the agent notices that the guest has exited",
            DEFAULT_TIMEOUT,
            async || agent.log().contains("the guest has exited").then_some(()),
        )
        .await;
        agent.sigterm().await;
        std::fs::remove_dir_all(agent.runtime_dir()).unwrap();
        backdate_boot_id(&agent, original.id).await;
        agent.launch().await;
        let restarted = agent.wait_until_ready(original.id).await;
        assert!(restarted.wanted_running && restarted.failure.is_none());
        assert!(restarted.started_at > original.started_at);
    }

    /// A stop or delete that was accepted is completed by the next agent.
    #[tokio::test]
    async fn stop_and_delete_complete_after_agent_crash() {
        crash_agent_during_stops_and_deletes([0, 1, 2, 4, 8, 15]).await;
    }

    #[tokio::test]
    async fn killed_hypervisor_fails_instance_which_can_start_again() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let instance = agent.boot("victim").await;
        send_signal(guest_pid(instance.id).unwrap(), Signal::KILL);
        let failed = agent.wait_for_state(instance.id, RunState::Failed).await;
        let failure = failed.failure.unwrap();
        assert_eq!(failure.code, ErrorCode::EngineFailed);
        assert!(failure.message.contains("SIGKILL"), "{}", failure.message);
        assert!(!failed.wanted_running && failed.ports.is_empty());
        agent.start_instance(instance.id).await;
        let restarted = agent.wait_until_ready(instance.id).await;
        assert!(restarted.failure.is_none());
    }

    #[tokio::test]
    async fn kernel_panic_during_boot_is_reported() {
        let agent = TestAgent::start(AgentOptions {
            qemu_script: Some(
                "#!/bin/sh\ncase \"$*\" in *-uuid*) set -- \"$@\" -append 'console=ttyS0 quiet rdinit=/none';; esac\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n",
            ),
            ..AgentOptions::with_tiny_image()
        })
        .await;
        let id = Uuid::now_v7();
        agent
            .create(id, &tiny_request("rootless"))
            .await
            .expect::<Instance>(StatusCode::CREATED);
        let failure = eventually("the panic is reported", BOOT_TIMEOUT, async || {
            agent.instance(id).await.failure
        })
        .await;
        assert_eq!(failure.code, ErrorCode::GuestPanicked, "{failure:?}");
        agent.stop_instance(id, &StopInstance::force()).await;
        assert_eq!(agent.instance(id).await.failure, None);
    }

    #[tokio::test]
    async fn forced_restart_replaces_guest_and_forced_stop_succeeds() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let first = agent.boot("twice").await;
        let pid = guest_pid(first.id).unwrap();
        agent
            .post_action(first.id, "restart", r#"{"mode":"force"}"#)
            .await
            .expect::<Instance>(StatusCode::ACCEPTED);
        eventually("a new guest is running", BOOT_TIMEOUT, async || {
            guest_pid(first.id).filter(|current| *current != pid)
        })
        .await;
        let second = agent.wait_until_ready(first.id).await;
        assert!(second.started_at > first.started_at);
        agent
            .post_action(first.id, "stop", r#"{"mode":"force"}"#)
            .await
            .expect::<Instance>(StatusCode::ACCEPTED);
        let stopped = agent.wait_for_state(first.id, RunState::Stopped).await;
        assert!(stopped.failure.is_none());
    }

    #[tokio::test]
    async fn running_instances_restart_after_host_reboot() {
        let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let original = agent.boot("meant").await;
        let id = agent.create_stopped("still").await;
        agent.wait_for_state(id, RunState::Stopped).await;
        agent.sigkill();
        // Simulate a reboot: no guest process, an empty runtime directory and a different boot ID in the
        // database.
        send_signal(guest_pid(original.id).unwrap(), Signal::KILL);
        eventually("the guest has exited", DEFAULT_TIMEOUT, async || {
            guest_pid(original.id).is_none().then_some(())
        })
        .await;
        std::fs::remove_dir_all(agent.runtime_dir()).unwrap();
        backdate_boot_id(&agent, original.id).await;
        agent.launch().await;
        let restarted = eventually("a new guest shows a login prompt", BOOT_TIMEOUT, async || {
            let restarted = agent.instance(original.id).await;
            (restarted.started_at > original.started_at && restarted.boot_ms.is_some()).then_some(restarted)
        })
        .await;
        assert!(restarted.wanted_running && restarted.failure.is_none());
        assert_eq!(agent.instance(id).await.state, RunState::Stopped);
    }
}

async fn crash_agent_during_stops_and_deletes(delays_ms: impl IntoIterator<Item = u64>) {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    for delay_ms in delays_ms {
        let id = Uuid::now_v7();
        agent
            .create(id, &tiny_request(&format!("end-{delay_ms}")))
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(id, RunState::Running).await;
        agent
            .post_action(id, "stop", r#"{"mode":"force"}"#)
            .await
            .expect::<Instance>(StatusCode::ACCEPTED);
        tokio::time::sleep(std::time::Duration::from_millis(delay_ms)).await;
        agent.sigkill();
        agent.launch().await;
        let stopped = agent.wait_for_state(id, RunState::Stopped).await;
        assert!(stopped.failure.is_none() && !stopped.wanted_running);
        agent.delete(id).await.expect::<Instance>(StatusCode::ACCEPTED);
        tokio::time::sleep(std::time::Duration::from_millis(delay_ms)).await;
        agent.sigkill();
        agent.launch().await;
        agent.wait_until_deleted(id).await;
        agent.assert_no_instances_remain().await;
    }
}

#[tokio::test]
async fn graceful_agent_shutdown_leaves_guests_running() {
    let mut agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let instance = agent.boot("stays").await;
    let pid = guest_pid(instance.id);
    agent.sigterm().await;
    assert!(!agent.socket().exists(), "the agent should remove its socket");
    assert!(!agent.log().contains("timed out"), "{}", agent.log());
    assert_eq!(guest_pid(instance.id), pid);
    agent.launch().await;
    assert_eq!(
        agent.wait_for_state(instance.id, RunState::Running).await.id,
        instance.id
    );
}

#[tokio::test]
async fn hypervisor_startup_failure_includes_log_tail() {
    let agent = TestAgent::start(AgentOptions {
        qemu_script: Some(
            "#!/bin/sh\ncase \"$*\" in *-uuid*) echo 'boom: no such device' >&2; exit 3;; esac\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n",
        ),
        ..AgentOptions::with_tiny_image()
    })
    .await;
    let id = Uuid::now_v7();
    agent
        .create(id, &tiny_request("stillborn"))
        .await
        .expect::<Instance>(StatusCode::CREATED);
    let failed = agent.wait_for_state(id, RunState::Failed).await;
    let failure = failed.failure.unwrap();
    assert_eq!(failure.code, ErrorCode::EngineFailed);
    assert!(failure.message.contains("exit code 3"), "{}", failure.message);
    assert!(
        failure.message.contains("boom: no such device"),
        "{}",
        failure.message
    );
    assert_eq!(failure.log, "boom: no such device");
    let usage: api::HostUsage = agent.get("/v1/usage").await;
    assert_eq!(
        usage.memory_promised_mib,
        Mib::ZERO,
        "a failed start must release its memory"
    );
}

/// Starts an agent and then replaces its QEMU with `script`, which the next launch has to probe.
async fn start_and_replace_qemu(script: &str) -> TestAgent {
    let agent = TestAgent::start(AgentOptions {
        qemu_script: Some("#!/bin/sh\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n"),
        ..AgentOptions::with_tiny_image()
    })
    .await;
    std::fs::write(agent.state_dir().with_file_name("bin/qemu-system-x86_64"), script).unwrap();
    agent
}

#[tokio::test]
async fn stop_before_launch_cancels_the_launch() {
    let agent = start_and_replace_qemu(
        "#!/bin/sh\ncase \"$*\" in *-qmp*) : > \"$0.asked\"; until [ -e \"$0.go\" ]; do sleep 0.01; done;; esac\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n",
    )
    .await;
    let id = agent.create_stopped("hasty").await;
    agent.start_instance(id).await;
    let marker_path = |extension| {
        agent
            .state_dir()
            .with_file_name(format!("bin/qemu-system-x86_64.{extension}"))
    };
    eventually("the agent is probing QEMU", DEFAULT_TIMEOUT, async || {
        marker_path("asked").exists().then_some(())
    })
    .await;
    agent.stop_instance(id, &StopInstance::force()).await;
    std::fs::write(marker_path("go"), "").unwrap();
    eventually("the launch is cancelled", DEFAULT_TIMEOUT, async || {
        agent.log().contains("the launch was cancelled").then_some(())
    })
    .await;
    assert_eq!(guest_pid(id), None);
    assert_eq!(agent.instance(id).await.state, RunState::Stopped);
}

/// The agent starts each new QEMU binary once to probe its capabilities. That process would wait for
/// QMP commands forever.
#[tokio::test]
async fn agent_crash_during_qemu_probe_leaves_no_process() {
    let mut agent = start_and_replace_qemu("#!/bin/sh\ncase \"$*\" in *-qmp*) echo $$ > \"$0.pid\"; exec sleep 600;; esac\nexec /usr/bin/qemu-system-x86_64 \"$@\"\n")
    .await;
    let id = agent.create_stopped("curious").await;
    agent.start_instance(id).await;
    let pid_file = agent.state_dir().with_file_name("bin/qemu-system-x86_64.pid");
    let probe_pid = eventually("the QEMU probe has started", DEFAULT_TIMEOUT, async || {
        std::fs::read_to_string(&pid_file)
            .ok()?
            .trim()
            .parse::<u32>()
            .ok()
    })
    .await;
    agent.sigkill();
    eventually("the QEMU probe has exited", DEFAULT_TIMEOUT, async || {
        let stat = std::fs::read_to_string(format!("/proc/{probe_pid}/stat")).unwrap_or_default();
        (stat.is_empty() || stat.contains(") Z ")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn guest_poweroff_stops_the_instance() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let instance = agent.boot("tired").await;
    let mut console = Console::open_shell(&agent, instance.id).await;
    console.send_input("poweroff\n").await;
    console.wait_until_closed().await;
    let stopped = agent.wait_for_state(instance.id, RunState::Stopped).await;
    assert!(!stopped.wanted_running && stopped.failure.is_none());
}

/// Returns whether the guest has powered off. Queries QMP directly, because the agent is not running.
async fn is_powered_off(runtime_dir: &std::path::Path) -> bool {
    let query = async {
        let mut stream = tokio::net::UnixStream::connect(runtime_dir.join("qmp.sock")).await?;
        stream
            .write_all(b"{\"execute\":\"qmp_capabilities\"}\n{\"execute\":\"query-status\"}\n")
            .await?;
        let mut text = Vec::new();
        while !text.ends_with(b"\n") || !String::from_utf8_lossy(&text).contains("\"status\"") {
            if stream.read_buf(&mut text).await? == 0 {
                break;
            }
        }
        Ok::<_, std::io::Error>(String::from_utf8_lossy(&text).into_owned())
    };
    query.await.is_ok_and(|text| text.contains("\"shutdown\""))
}

#[tokio::test]
async fn host_port_in_use_fails_start_and_is_named() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let id = Uuid::now_v7();
    let mut body = tiny_request("port");
    body.spec.ports[0].host = Some(port);
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    let failure = agent.wait_for_state(id, RunState::Failed).await.failure.unwrap();
    assert_eq!(failure.code, ErrorCode::PortTaken);
    assert!(failure.message.contains(&port.to_string()), "{}", failure.message);
}

#[tokio::test]
async fn host_port_is_reserved_until_its_instance_stops() {
    let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
    let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let mut body = tiny_request("holder");
    body.spec.ports[0].host = Some(port);
    let holder = Uuid::now_v7();
    agent
        .create(holder, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);

    let assert_port_taken = |response: &crate::support::ApiResponse| {
        let error = response.expect_error(StatusCode::CONFLICT, ErrorCode::PortTaken);
        assert_eq!(error.details["port"], u32::from(port).into());
        assert!(error.message.contains("holder"), "{}", error.message);
    };
    let second = Uuid::now_v7();
    body.spec.name = "second".into();
    assert_port_taken(&agent.create(second, &body).await);
    body.start = false;
    agent
        .create(second, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    assert_port_taken(&agent.post_action(second, "start", "").await);
    body.start = true;
    body.generation = 2;
    assert_port_taken(&agent.create(second, &body).await);

    agent.stop_instance(holder, &StopInstance::force()).await;
    agent.start_instance(second).await;
    agent.wait_for_state(second, RunState::Running).await;
    assert_port_taken_by_second(&agent.post_action(holder, "start", "").await);
}

fn assert_port_taken_by_second(response: &crate::support::ApiResponse) {
    let error = response.expect_error(StatusCode::CONFLICT, ErrorCode::PortTaken);
    assert!(error.message.contains("second"), "{}", error.message);
}

async fn backdate_boot_id(agent: &TestAgent, id: Uuid) {
    let db = host_runner_base::state::db::InstanceDb::open(&agent.state_dir())
        .await
        .unwrap();
    let mut records = db.load().await.unwrap().records;
    let record = records.iter_mut().find(|record| record.id == id).unwrap();
    record.launch.as_mut().unwrap().boot_id = "an earlier boot".into();
    db.save(record).await.unwrap();
    db.close().await;
}
