//! The web console and ACME certificates across hosts. `tests/e2e` covers the ways to sign in.

mod long {
    use std::fs::File;
    use std::path::Path;

    use packages::AgentBinaries;
    use serde_json::{Value, json};
    use support::{
        DebianRootfs, ExecTarget, PASSWORD, Process, SshServer, SshServerOptions, TestHost, USER, run,
    };

    use crate::boot_sector::import_image;
    use crate::browser_tutorial::{browser_command, set_up, start_hosts};
    use crate::cli_guides::lan::{HOST_NAMES, Lan, VIRTUAL_IP};
    use crate::systemd_host::stripped_binaries;

    const ORDER: &str = "--directory https://198.19.7.254:14000/dir --directory-ca pebble.pem --wait";
    /// Short enough to see a renewal.
    const CERTIFICATE_LIFETIME_S: u32 = 240;
    /// Prints the new user's access key.
    const ADD_ADMIN: &str =
        r#"millpondctl user add mei --role admin --json | grep -o 'secret": *"[^"]*' | cut -d'"' -f3"#;

    fn start_pool() -> Lan {
        let lan = start_hosts();
        for line in [
            "host add root@borea --wait",
            "host add root@cygnus --wait",
            &format!("pool set --virtual-ip {VIRTUAL_IP}"),
        ] {
            lan.expect(&format!("millpondctl {line}"), "");
        }
        lan
    }

    /// Starts Pebble, and a DNS server that resolves every name to the virtual IP.
    fn start_authority(lan: &Lan) -> [Process; 2] {
        let settings = json!({"pebble": {
            "listenAddress": "198.19.7.254:14000", "managementListenAddress": "198.19.7.254:15000", "httpPort": 80,
            "certificate": "pebble.pem", "privateKey": "pebble.key", "certificateValidityPeriod": CERTIFICATE_LIFETIME_S,
        }});
        lan.expect(&format!("echo '{settings}' >pebble.json
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout pebble.key -out pebble.pem -subj /CN=pebble \
                -addext subjectAltName=IP:198.19.7.254 -addext basicConstraints=critical,CA:FALSE"), "");
        let servers = [
            ("dns", format!("pebble-challtestsrv -defaultIPv4={VIRTUAL_IP} -defaultIPv6= -http01= -https01= -tlsalpn01=")),
            ("pebble", "PEBBLE_VA_NOSLEEP=1 pebble -config pebble.json -dnsserver 127.0.0.1:8053".to_owned()),
        ].map(|(name, line)| Process::start(name, lan.desktop.command().args(line.split(' ')), &lan.desktop.home().join(name)).expect("server starts"));
        lan.wait_for_output(
            "curl -fs --cacert pebble.pem -o root.pem https://198.19.7.254:15000/roots/0",
            "",
        );
        servers
    }

    /// Returns a `curl` command that verifies the certificate of `url`, and connects to `address`.
    fn curl(address: &str, url: &str) -> String {
        format!(
            "curl -fsS -m 10 --cacert root.pem --connect-to ::{address}: -H content-type:application/json https://{url}"
        )
    }

    #[test]
    fn sessions_settings_and_certificates_survive_the_loss_of_a_host() {
        let lan = start_pool();
        let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
        let read = |script: &str| lan.try_shell(script).expect("command succeeds").trim().to_owned();
        cli("web-console enable --domain pool.example.com --hosts borea,cygnus");
        cli("instance create page --image tiny-linux --on atlas --memory 128MiB --disk 0 --stopped");
        cli("service create shop --like page --member-port 80 --port 443 --members 1 --wait");
        lan.expect("! millpondctl web-console enable --port 443", "in use");
        let _authority = start_authority(&lan);
        cli(&format!(
            "certificate set web-console --domains pool.example.com {ORDER}"
        ));
        cli(&format!(
            "certificate set shop --domains shop.example.com {ORDER}"
        ));
        lan.expect(
            "! millpondctl service create plain --like page --member-port 80 --port 80 --members 1",
            "ACME",
        );
        // Atlas only passes connections on.
        for address in ["198.19.7.1", "198.19.7.2", "198.19.7.3", VIRTUAL_IP] {
            for url in ["shop.example.com/", "pool.example.com:4170/"] {
                lan.wait_for_output(&format!("{} -o /dev/null", curl(address, url)), "");
            }
        }

        let key = read(ADD_ADMIN);
        let login = format!(
            "{} -d '{}'",
            curl("198.19.7.2", "pool.example.com:4170/api/login"),
            json!({"key": key})
        );
        let grant: Value = serde_json::from_str(&read(&login)).expect("response is JSON");
        let call = |address: &str, name: &str, args: Value| {
            let body = json!({"request_id": uuid::Uuid::now_v7(), "command": {"name": name, "args": args}});
            format!(
                "{} --oauth2-bearer {} -d '{body}'",
                curl(address, "pool.example.com:4170/api/call"),
                grant["token"]
            )
        };
        read(&call(
            "198.19.7.2",
            "settings_set",
            json!({"settings": {"theme": "system", "placement": "pack"}}),
        ));
        let sees_setting = |address| {
            lan.wait_for_output(
                &format!(
                    "{} | grep -o 'placement.:.pack' | grep -o pack",
                    call(address, "window_open", json!({}))
                ),
                "pack",
            );
        };
        sees_setting("198.19.7.3");
        lan.expect("millpondctl host audit borea | grep mei", "sign");

        let expiry = format!(
            "openssl s_client -connect {VIRTUAL_IP}:4170 </dev/null 2>/dev/null | openssl x509 -noout -enddate"
        );
        let first_expiry = read(&expiry);
        lan.hosts[1].netns.cut_power().expect("power is cut");
        let cut_at = std::time::Instant::now();
        sees_setting(VIRTUAL_IP);
        println!("the session continued after {:?}", cut_at.elapsed());
        lan.wait_for_output(&format!("{expiry} | grep -cvF '{first_expiry}'"), "1");
        sees_setting(VIRTUAL_IP);

        cli("web-console sign-out mei");
        lan.wait_for_output(
            &format!(
                "{} 2>&1 | grep -o 401",
                call(VIRTUAL_IP, "window_open", json!({}))
            ),
            "401",
        );
        cli("web-console disable");
        lan.wait_for_output("ssh cygnus ss -Hltn sport = 4170", "");
    }

    /// Returns an example of the manual, for this LAN.
    fn example_for(lan: &Lan, example: &str) -> String {
        let home = lan.desktop.home().display().to_string();
        example
            .replace("192.168.1.200", VIRTUAL_IP)
            .replace("/etc/ssl/private", &home)
    }

    #[test]
    fn console_works_behind_the_reverse_proxies_of_the_manual() {
        const CLIENT: &str = "127.0.0.7";
        const ORIGIN: &str = "https://pool.example.com";
        const NGINX_EXAMPLE: &str = include_str!("../../host-runner/docs/examples/nginx.conf");
        const CADDY_EXAMPLE: &str = include_str!("../../host-runner/docs/examples/Caddyfile");

        let lan = start_pool();
        let key = lan.try_shell(ADD_ADMIN).expect("user is added");
        lan.expect("millpondctl web-console enable --domain pool.example.com", "");
        lan.expect(
            "millpondctl web-console proxy --from 198.19.7.254",
            &format!("{ORIGIN}\n"),
        );
        lan.wait_for_output(
            &format!("curl -fks -m 10 https://{VIRTUAL_IP}:4170/api/sign-in | grep -c 'com\"'"),
            "1",
        );

        let home = lan.desktop.home();
        lan.expect(
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout pool.pem -out pool.pem -subj /CN=pool \
                -addext subjectAltName=DNS:pool.example.com; cp pool.pem root.pem; head -c 4194304 /dev/zero >chunk",
            "",
        );
        let nginx = format!(
            "daemon off; master_process off; pid {0}/pid; error_log stderr; events {{}}
            http {{ access_log off; client_body_temp_path {0}/body; {1} }}",
            home.display(),
            example_for(&lan, NGINX_EXAMPLE)
        );
        std::fs::write(home.join("nginx.conf"), nginx).expect("configuration is written");
        std::fs::write(home.join("Caddyfile"), example_for(&lan, CADDY_EXAMPLE))
            .expect("configuration is written");

        let request = |path: &str| {
            format!(
                "{} --interface {CLIENT} -H origin:{ORIGIN}",
                curl("127.0.0.1", &format!("pool.example.com{path}"))
            )
        };
        for (count, line) in [
            (1, format!("/usr/sbin/nginx -c {}/nginx.conf", home.display())),
            (2, "caddy run".to_owned()),
        ] {
            let _proxy = Process::start(
                "the proxy",
                lan.desktop.command().args(line.split(' ')),
                &home.join("log"),
            )
            .expect("proxy starts");
            lan.wait_for_output(&format!("{} -o /dev/null", request("/")), "");

            let login = format!(
                "{} -H x-forwarded-for:203.0.113.1 -d '{}'",
                request("/api/login"),
                json!({"key": key.trim()})
            );
            let grant: Value = serde_json::from_str(&lan.try_shell(&login).expect("sign-in succeeds"))
                .expect("response is JSON");
            lan.wait_for_output(
                &format!("millpondctl web-console sessions | grep -cF {CLIENT}"),
                &count.to_string(),
            );

            let signed_in = |path: &str| format!("{} --oauth2-bearer {}", request(path), grant["token"]);
            let upgrade = "--http1.1 -H connection:upgrade -H upgrade:websocket -H sec-websocket-version:13 \
                -H sec-websocket-key:dGhlIHNhbXBsZSBub25jZQ==";
            lan.expect(
                &format!(
                    "{} {upgrade} -N -m 3 | grep -ao read_again",
                    signed_in("/api/events/socket")
                ),
                "read_again",
            );

            // Only the console answers in JSON, here that it has no such host.
            let path = format!(
                "/api/uploads/{0}/{0}/a.iso'?at=0&total=4194304'",
                uuid::Uuid::max()
            );
            let upload = format!("{} --no-fail --data-binary @chunk", signed_in(&path));
            lan.expect(&upload, "request_id");
        }
    }

    /// Connects a Debian host without an agent to the LAN, as 198.19.7.4.
    fn start_clean_host(lan: &Lan) -> (SshServer, TestHost) {
        let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("..");
        let root = DebianRootfs::clean("trixie").ensure_built(&target);
        let host = TestHost::with_rootfs(&root.expect("Debian is built"), 2000).expect("host is created");

        lan.plug_in(&host, 4);
        let prepare = format!("echo '{USER} ALL=(ALL) ALL' >/etc/sudoers.d/user");
        run(host.command("sh").args(["-ec", &prepare])).expect("host is prepared");

        // In place of the kernel's WireGuard, which the computer that runs the test may lack.
        let mut copy = host.command("install");
        copy.args(["/dev/stdin", "/usr/bin/wireguard-go"]);
        copy.stdin(File::open("/usr/bin/wireguard-go").expect("wireguard-go is installed"));
        assert!(copy.status().expect("install starts").success());

        let options = SshServerOptions {
            config: "PasswordAuthentication yes".to_owned(),
            ..SshServerOptions::default()
        };
        let server = SshServer::start(ExecTarget::TestHost(&host), &options);
        (server.expect("sshd starts"), host)
    }

    #[test]
    fn browser_builds_a_pool_from_the_link_of_setup() {
        let lan = start_hosts();
        let _clean_host = start_clean_host(&lan);
        let home = lan.desktop.home();

        let binaries = stripped_binaries().expect("binaries are stripped");
        let binaries = AgentBinaries::read(binaries.path()).expect("binaries are readable");
        let package = binaries
            .build_deb(env!("CARGO_PKG_VERSION"))
            .expect("package is built");
        std::fs::write(home.join("agent.deb"), package).expect("package is written");

        // Tiny Linux has no boot disk to export.
        import_image(&lan.hosts[0], "idle", &[]);
        lan.expect(
            "millpondctl instance create files --image idle --memory 128MiB --disk 64MiB --stopped",
            "",
        );

        // Someone who runs `setup` on every host must not lose the first one's console when the others join.
        let link = set_up(&lan, "atlas", "admin");
        let foreign_link = set_up(&lan, "borea", "admin");

        let variables = [
            format!("LOGIN_LINK={link}"),
            format!("PRIVATE_KEY={}/.ssh/id_ed25519", home.display()),
            format!("AGENT_PACKAGE={}/agent.deb", home.display()),
            format!("SSH_USER={USER}"),
            format!("SSH_PASSWORD={PASSWORD}"),
        ];
        let status = browser_command(&lan, "firstPool", &variables).status();
        assert!(status.expect("browser starts").success());

        // The host that was added again has a new certificate.
        lan.expect("millpondctl instance list --on cygnus", "");

        let request = |address: &str, path: &str| {
            format!("curl -ks -m 10 -H content-type:application/json https://{address}:4170/api/{path}")
        };
        let log_in = |link: &str| {
            let (_, key) = link.split_once("#key=").expect("link has a key");
            let response = lan.try_shell(&format!(
                "{} -d '{}'",
                request("198.19.7.1", "login"),
                json!({"key": key})
            ));
            let grant: Value =
                serde_json::from_str(&response.expect("console responds")).expect("response is JSON");
            grant["token"].as_str().map(str::to_owned)
        };
        assert_eq!(log_in(&foreign_link), None);
        lan.expect(
            "curl -ks --compressed -D - -o /dev/null https://198.19.7.1:4170/",
            "content-encoding: gzip",
        );

        // Only the server that has seen the sign-in knows that it is recent.
        let token = log_in(&link).expect("link still works");
        let join =
            json!({"request_id": "1", "command": {"name": "cluster_network_join", "args": {"machines": []}}});
        let call = |address| format!("{} --oauth2-bearer {token} -d '{join}'", request(address, "call"));
        lan.expect(&call("198.19.7.1"), "[]");
        lan.wait_for_output(
            &format!("{} | grep -o stale_session", call("198.19.7.3")),
            "stale_session",
        );

        // Run again, it replaces the administrator's access.
        lan.expect("millpondctl user set admin --role viewer", "");
        let new_link = set_up(&lan, "atlas", "admin");
        assert_eq!(log_in(&link), None);
        assert!(log_in(&new_link).is_some());
        lan.expect("millpondctl user list | grep -c 'admin .*admin'", "1");
        lan.expect("millpondctl user add mei", ":4170/#key=");
    }

    #[test]
    fn open_page_follows_the_virtual_ip_to_another_host() {
        let lan = start_pool();
        let key = lan.try_shell(ADD_ADMIN).expect("user is added");
        lan.expect("millpondctl web-console enable", "");
        let origin = format!("https://{VIRTUAL_IP}:4170");
        lan.wait_for_output(&format!("curl -fks -m 10 -o /dev/null {origin}"), "");

        let link = format!("LOGIN_LINK={origin}/#key={}", key.trim());
        let mut browser = browser_command(&lan, "openPage", &[link]);
        let log = lan.desktop.home().join("browser.log");
        let mut browser = Process::start("the browser", &mut browser, &log).expect("browser starts");
        let mut wait_for = |text: &str| {
            let is_logged = || std::fs::read_to_string(&log).is_ok_and(|log| log.contains(text));
            (browser.wait_ready(std::time::Duration::from_secs(300), is_logged)).expect(text);
        };
        wait_for("signed in");

        let has_address = |host: &&str| {
            lan.try_shell(&format!("ssh {host} ip address | grep {VIRTUAL_IP}"))
                .is_ok()
        };
        let holder = HOST_NAMES
            .iter()
            .position(has_address)
            .expect("a host has the address");
        lan.hosts[holder].netns.cut_power().expect("power is cut");
        let (cut_at, survivor) = (
            std::time::Instant::now(),
            HOST_NAMES[(holder + 1) % HOST_NAMES.len()],
        );
        lan.expect(&format!("MILLPOND_HOST=root@{survivor} millpondctl instance create later --on {survivor} --image tiny-linux --memory 128MiB --disk 0 --stopped"), "");
        wait_for("reconnected");
        println!("the page continued after {:?}", cut_at.elapsed());
        wait_for("1 passed");
    }
}
