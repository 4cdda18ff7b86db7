//! The manual's `office.md` on real agents, with no desktop app. `tests/e2e/lan/tutorial.spec.ts` has the browser's part.

use std::process::Command;

use crate::cli_guides::lan::{HOST_NAMES, Lan};

/// Does what the agent's package would: gives the socket a group, which the console's server joins.
fn open_socket(lan: &Lan, host: &str) {
    let script = "cd /run/host-runner && chgrp 4711 api.sock && chmod 660 api.sock && chmod o+x .";
    lan.expect(&format!("ssh {host} '{script}'"), "");
}

/// Starts three hosts that can serve the web console.
pub fn start_hosts() -> Lan {
    let lan = Lan::new();
    for host in HOST_NAMES {
        open_socket(&lan, host);
    }
    lan
}

/// Returns the command that runs a file of `tests/e2e/lan` on the desktop.
pub fn browser_command(lan: &Lan, spec: &str, variables: &[String]) -> Command {
    let mut browser = lan.desktop.0.command("env");
    browser.args(["--chdir", concat!(env!("CARGO_MANIFEST_DIR"), "/e2e")]);
    browser.args(variables);
    browser.args(["npx", "playwright", "test", "--config", "lan.config.ts", spec]);
    browser
}

/// Runs `setup` on a host, and returns the link for its address on the LAN.
pub fn set_up(lan: &Lan, host: &str, user: &str) -> String {
    let output = lan.try_shell(&format!(
        "MILLPOND_HOST=root@{host} millpondctl setup --user {user}"
    ));
    let output = output.expect("setup succeeds");
    assert!(output.contains("SHA-256 fingerprint"), "{output}");

    let mut words = output.split_whitespace();
    let link = words.find(|word| word.starts_with("https://198.19.7."));
    link.expect("setup prints a link").to_owned()
}

mod long {
    use std::net::Ipv4Addr;
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    use support::mail_server::{self, MailServer};
    use support::{ObjectStore, Process, wait_until};

    use super::*;

    const DESKTOP: Ipv4Addr = Ipv4Addr::new(198, 19, 7, 254);
    const RECIPIENT: &str = "office@example.org";
    const STEP_TIMEOUT: Duration = Duration::from_secs(900);

    /// The browser's test, which asks for what a reader does elsewhere.
    struct Browser {
        process: Process,
        exchange_dir: PathBuf,
    }

    impl Browser {
        fn answer(&mut self, step: &str, perform: impl FnOnce() -> String) {
            let path = self.exchange_dir.join(step);
            let is_asked = || path.with_extension("asked").exists();
            if let Err(error) = self.process.wait_ready(STEP_TIMEOUT, is_asked) {
                let log = std::fs::read_to_string(self.exchange_dir.join("browser.log")).unwrap_or_default();
                panic!("the browser did not get to {step}: {error}\n{log}");
            }

            let partial = path.with_extension("part");
            std::fs::write(&partial, perform()).expect("answer is written");
            std::fs::rename(partial, path).expect("answer is complete");
        }
    }

    fn wait_for_mails(mail: &MailServer, subject: &str, count: usize) -> usize {
        let received = || {
            let emails = mail.emails(RECIPIENT).into_iter();
            let matching = emails.filter(|email| email.subject.to_lowercase().contains(subject));
            Some(matching.count()).filter(|received| *received >= count)
        };
        let result = wait_until("the emails have arrived", Duration::from_secs(300), received);
        result.unwrap_or_else(|error| panic!("{error}: {:#?}", mail.emails(RECIPIENT)))
    }

    #[test]
    fn office_builds_a_pool_hears_of_a_failure_and_recovers_from_ransomware() {
        let lan = start_hosts();
        let home = lan.desktop.home();
        let target_dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("..");
        let store = ObjectStore::start(&target_dir, Some(&lan.desktop.0), DESKTOP).expect("S3 server starts");
        let mail = MailServer::start_on(&lan.desktop.0, DESKTOP).expect("mail server starts");

        let variables = [
            format!("EXCHANGE_DIR={}", home.display()),
            format!("PRIVATE_KEY={}/.ssh/id_ed25519", home.display()),
            format!("S3_ENDPOINT={}", store.endpoint),
            format!("S3_KEY_ID={}", ObjectStore::KEY_ID),
            format!("S3_SECRET={}", ObjectStore::SECRET),
            format!("MAIL_PORT={}", mail.port("starttls")),
            format!("MAIL_CERTIFICATE={}", mail.certificate_file().display()),
            format!("MAIL_USER={}", mail_server::USER),
            format!("MAIL_SECRET={}", mail_server::SECRET),
            format!("MAIL_RECIPIENT={RECIPIENT}"),
        ];
        let log = home.join("browser.log");
        let process = Process::start(
            "the browser",
            &mut browser_command(&lan, "tutorial", &variables),
            &log,
        );
        let mut browser = Browser {
            process: process.expect("browser starts"),
            exchange_dir: home,
        };

        browser.answer("set-up", || set_up(&lan, "atlas", "admin"));
        browser.answer("read-test-mails", || wait_for_mails(&mail, "test", 3).to_string());
        browser.answer("cut-power", || {
            lan.hosts[1].netns.cut_power().expect("power is cut");
            String::new()
        });
        browser.answer("read-failure-mail", || {
            wait_for_mails(&mail, "borea failed", 1).to_string()
        });

        let mut fresh_hosts = Vec::new();
        browser.answer("wipe", || {
            assert_eq!(wait_for_mails(&mail, "borea failed", 1), 1);
            for survivor in [0, 2] {
                lan.hosts[survivor].netns.cut_power().expect("power is cut");
            }
            store.wipe(true).expect("bucket is wiped");
            let versions = store.versions("").expect("bucket is listed");
            assert!(versions.iter().all(|version| !version.is_current));

            fresh_hosts = vec![lan.add_host("delta", 4), lan.add_host("eridanus", 5)];
            open_socket(&lan, "delta");
            set_up(&lan, "delta", "rescue")
        });

        browser.answer("check-restored-pool", || {
            let cli =
                |line: &str, text| lan.expect(&format!("MILLPOND_HOST=root@delta millpondctl {line}"), text);
            cli("user list", "admin ");
            cli("pool notifications list", RECIPIENT);
            cli("backup target list", "1 day, proven");
            String::new()
        });
        let has_passed = || std::fs::read_to_string(&log).is_ok_and(|log| log.contains("1 passed"));
        wait_until("the browser has finished", Duration::from_secs(60), || {
            has_passed().then_some(())
        })
        .expect("the browser's test passes");
    }
}
