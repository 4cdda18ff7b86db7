//! UPS shutdown against the real NUT server, with its driver `dummy-ups`.

mod long {
    use api::{Problem, RunState, UpsState};
    use support::wait_until_async;

    use crate::agent_host::{AgentHost, SETTLE_TIMEOUT, read_marker};
    use crate::failover::{create_protected_instance, form_ha_pool, wait_for_instance};
    use crate::updates::nut::NutServer;
    use crate::updates::stand_ins::{
        cli, cli_error, cli_ok, host_with_stand_ins, restart_agent, shut_down, start_agent, take_request,
    };

    /// Runs `ups set rack` until the NUT server has data.
    async fn monitor(host: &AgentHost, options: &[&str]) {
        let arguments = [&["ups", "set", "rack"][..], options].concat();
        let is_set = async || cli(host, &arguments).status.success().then_some(());
        // If this times out, the command below reports the cause.
        let _ = wait_until_async("the UPS is monitored", SETTLE_TIMEOUT, is_set).await;
        cli_ok(host, &arguments);
    }

    /// Sends lines to the NUT server on the host's loopback interface, and returns the responses.
    fn ask_nut(host: &AgentHost, lines: &str) -> String {
        let script = r#"exec 3<>/dev/tcp/127.0.0.1/3493; printf '%s\nLOGOUT\n' "$1" >&3; cat <&3"#;
        host.exec("bash", &["-c", script, "bash", lines])
    }

    async fn wait_for_problem(host: &AgentHost, problem: Problem) {
        let is_reported = async || {
            host.info()
                .await
                .health?
                .problems
                .contains(&problem)
                .then_some(())
        };
        let wait = wait_until_async("the problem is reported", SETTLE_TIMEOUT, is_reported).await;
        wait.unwrap_or_else(|err| panic!("{err}: {problem:?}\n{}", host.agent.log()));
    }

    async fn wait_for_power_off(host: &AgentHost) {
        let request =
            wait_until_async("the host powers off", SETTLE_TIMEOUT, async || take_request(host)).await;
        assert_eq!(
            request.unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log())),
            "poweroff"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn lost_contact_only_alerts_and_a_forced_shutdown_powers_off() {
        let mut host = start_agent(host_with_stand_ins(), None, false);
        assert!(cli_error(&host, &["ups", "set", "rack"]).contains("cannot reach the NUT server"));
        let mut nut = NutServer::start(&host.netns, "127.0.0.1");
        let password_file = nut.dir.path().join("password").display().to_string();
        monitor(&host, &["--user", "kvm", "--password-file", &password_file]).await;
        assert!(cli_error(&host, &["ups", "set", "other"]).contains("no UPS with this name"));
        assert!(cli_error(&host, &["ups", "set", "rack", "--user", "guest"]).contains("rejected the login"));

        restart_agent(&mut host);
        let is_logged_in = async || {
            ask_nut(&host, "GET NUMLOGINS rack")
                .contains("NUMLOGINS rack 1")
                .then_some(())
        };
        wait_until_async("the agent has logged in", SETTLE_TIMEOUT, is_logged_in)
            .await
            .expect("agent logs in");
        let status = cli_ok(&host, &["ups", "status", "--json"]);
        assert!(status.contains("\"rack\"") && !status.contains("s3"), "{status}");

        nut.driver.kill();
        wait_for_problem(
            &host,
            Problem::UpsUnreachable {
                ups: "rack".to_owned(),
            },
        )
        .await;
        assert_eq!(take_request(&host), None);
        drop(nut);

        let _nut = NutServer::start(&host.netns, "127.0.0.1");
        // The driver reports `OL` before it has read its file.
        let is_online = async || {
            host.client.ups(&host.context).await.ok().filter(|ups| {
                ups.state == Some(UpsState::Online) && ups.charge_percent.is_some() && ups.runtime_s.is_some()
            })
        };
        let online = wait_until_async("contact is restored", SETTLE_TIMEOUT, is_online)
            .await
            .expect("UPS is online");
        assert_eq!(
            (online.charge_percent, online.runtime_s, online.error),
            (Some(100), Some(1800), None)
        );
        let response = ask_nut(&host, "USERNAME kvm\nPASSWORD \"s3 \\\"c\\#r\\\\et\"\nFSD rack");
        assert!(response.contains("OK FSD-SET"), "{response}");
        wait_for_power_off(&host).await;
        assert!(cli_error(&host, &["ups", "set", "rack"]).contains("would shut down at once"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ha_pool_shuts_down_in_order_on_a_low_battery_and_recovers_in_place() {
        let hosts = std::array::from_fn(|_| start_agent(host_with_stand_ins(), None, true));
        let (mut hosts, switch): ([AgentHost; 3], _) = form_ha_pool(hosts).await;
        let nut = NutServer::start(&switch, "198.19.7.254");
        let database = hosts[0]
            .create_instance_with("database", |spec| spec.autostart.priority = 50)
            .await;
        let web = create_protected_instance(&hosts[0], &hosts[1], "web-1").await;
        hosts[0].wait_until_ready(database).await;
        for host in &hosts {
            monitor(host, &["--server", "198.19.7.254"]).await;
        }

        nut.report("OB DISCHRG", 60);
        wait_for_problem(
            &hosts[0],
            Problem::UpsOnBattery {
                ups: "rack".to_owned(),
            },
        )
        .await;
        assert!(cli_error(&hosts[0], &["update", "preview"]).contains("storage or power problem"));
        assert_eq!(take_request(&hosts[0]), None);

        nut.report("OB DISCHRG LB", 9);
        // The empty hosts go first, and take the quorum with them.
        for host in hosts.iter().rev() {
            wait_for_power_off(host).await;
            let instances = host
                .client
                .instances(&host.context)
                .await
                .expect("instances are listed");
            let is_leased =
                |instance: &api::Instance| instance.copy.as_ref().is_some_and(|replica| replica.is_guarded);
            assert!(
                !instances.iter().any(is_leased),
                "fencing would cut the guest's power"
            );
            shut_down(host);
        }
        let log = hosts[0].agent.log();
        let stopped: Vec<&str> = log
            .lines()
            .filter(|line| line.contains("the guest has shut down"))
            .collect();
        assert!(
            matches!(stopped[..], [first, last] if first.contains("web-1") && last.contains("database")),
            "{log}"
        );

        nut.report("OL CHRG", 20);
        let is_online = async || {
            let status = support::run(switch.command("upsc").args(["rack@198.19.7.254", "ups.status"]));
            status.ok().filter(|status| status.contains("OL"))
        };
        wait_until_async("power is back", SETTLE_TIMEOUT, is_online)
            .await
            .expect("UPS is online");
        hosts.iter_mut().rev().for_each(restart_agent);
        let is_protected = |instance: &api::Instance| {
            instance.state == RunState::Running
                && instance.copy.as_ref().is_some_and(|replica| replica.is_guarded)
        };
        let instance =
            wait_for_instance(&hosts[0], web, "HA protects the instance again", is_protected).await;
        assert_eq!(instance.recovered, None);
        hosts[0].wait_until_ready(database).await;
        hosts[0].wait_until_ready(web).await;
        assert!(read_marker(&hosts[0], web).await.contains("kept"));
    }
}
