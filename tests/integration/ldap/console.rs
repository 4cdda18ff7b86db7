//! One host that serves the web console, and runs a directory beside it.

use std::process::Command;

use serde_json::{Value, json};
use support::{AgentOptions, Process, TestHost, host_runner, run, wait_until};

use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
use crate::pool_cli::CommandLine;

/// That of every person in the directories.
pub const PASSWORD: &str = "Directory-password-1";
/// A second address of the host, which a test can take away.
pub const SPARE_ADDRESS: &str = "203.0.113.53";

/// Prints the current code for a secret, as an authenticator app would (RFC 6238).
const AUTHENTICATOR: &str = "
import base64, hmac, sys, time
mac = hmac.digest(base64.b32decode(sys.argv[1]), (int(time.time()) // 30).to_bytes(8, 'big'), 'sha1')
print('%06d' % (int.from_bytes(mac[mac[-1] & 15:][:4], 'big') % 2**31 % 10**6))
";

pub struct Console(AgentHost);

/// Someone who has set up an authenticator app.
pub struct Enrolled {
    pub token: String,
    pub recovery_codes: Vec<String>,
}

impl CommandLine for Console {
    /// Runs in the directory with the test's files.
    fn command(&self, line: &str) -> Command {
        let mut command = self.in_dir();
        command
            .arg(host_runner().expect("agent binary is built"))
            .args(line.split(' '));
        command
    }
}

impl Console {
    pub fn start() -> Self {
        let netns = TestHost::new().expect("host is created");
        let console = Self(AgentHost::start(netns, AgentOptions::default()));

        // The console's server joins the socket's group, which the agent's package would create.
        console.shell("cd /run/host-runner && chgrp 4711 api.sock && chmod 660 api.sock && chmod o+x .");
        console.succeed("web-console enable");

        console.shell(&format!(
            "ip address add {SPARE_ADDRESS}/32 dev lo
            echo Reader-password-1 >password
            openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.pem -subj /CN=directory \
                -addext subjectAltName=IP:127.0.0.1,IP:{SPARE_ADDRESS} -addext basicConstraints=critical,CA:FALSE"
        ));
        console
    }

    fn in_dir(&self) -> Command {
        let mut command = self.0.netns.command("env");
        command.arg("--chdir").arg(self.0.netns.dir());
        command
    }

    pub fn shell(&self, script: &str) {
        run(self.in_dir().args(["sh", "-ec", script])).expect("script succeeds");
    }

    pub fn start_directory(&self, arguments: &[&str]) -> Process {
        let log = self.0.netns.dir().join("directory.log");
        let mut directory =
            Process::start("the directory", self.in_dir().args(arguments), &log).expect("directory starts");

        let probe = "ldapsearch -x -H ldap://127.0.0.1 -s base -b '' dn";
        let answers = || run(self.in_dir().args(["sh", "-c", probe])).is_ok();
        directory
            .wait_ready(SETTLE_TIMEOUT, answers)
            .expect("directory answers");
        directory
    }

    #[track_caller]
    pub fn expect_refusal(&self, line: &str, cause: &str) {
        let (status, _, stderr) = self.run(line);
        assert!(status != 0 && stderr.contains(cause), "{line}: {stderr}");
    }

    /// Sends a POST, or without a body a GET. Returns `null` if the console does not answer.
    pub fn request(&self, path: &str, token: &str, body: Option<&Value>) -> Value {
        let mut curl = self.0.netns.command("curl");
        curl.args([
            "-ks",
            "-m",
            "30",
            "--noproxy",
            "*",
            "-H",
            "content-type:application/json",
        ]);
        curl.args(["-H", &format!("authorization:Bearer {token}")]);
        if let Some(body) = body {
            curl.args(["-d", &body.to_string()]);
        }

        let response = run(curl.arg(format!("https://127.0.0.1:4170/api/{path}")));
        serde_json::from_str(&response.unwrap_or_default()).unwrap_or_default()
    }

    pub fn log_in(&self, proof: &Value) -> Value {
        self.request("login", "", Some(proof))
    }

    pub fn log_in_to_directory(&self, account: &str, password: &str, code: &str) -> Value {
        self.log_in(&json!({"account": account, "password": password, "code": code}))
    }

    /// Takes a user of the directory through their first sign-in.
    pub fn enroll(&self, account: &str) -> Enrolled {
        let offer = self.log_in_to_directory(account, PASSWORD, "");
        assert_eq!(offer.get("token"), None);
        let secret = offer["totp"]["secret"].as_str();
        let secret = secret.unwrap_or_else(|| panic!("{offer}\n{}", self.0.agent.log()));

        let proof = json!({"account": account, "password": PASSWORD, "code": code_for(secret), "totp_secret": secret});
        let outcome = self.log_in(&proof);
        Enrolled {
            token: outcome["grant"]["token"]
                .as_str()
                .expect("user gets a session")
                .to_owned(),
            recovery_codes: serde_json::from_value(outcome["recovery_codes"].clone())
                .expect("user gets recovery codes"),
        }
    }

    pub fn is_signed_in(&self, user: &Enrolled) -> bool {
        let account = self.request("account", &user.token, None);
        assert!(account.is_object(), "the console does not answer");
        why(&account) != "no_session"
    }

    pub fn role_of(&self, name: &str) -> Value {
        let specs = self.column("user list", "/user/spec");
        let spec = specs.iter().find(|spec| spec["name"] == name);
        spec.map(|spec| spec["role"].clone()).unwrap_or_default()
    }

    #[track_caller]
    pub fn wait_until(&self, description: &str, condition: impl Fn() -> bool) {
        let result = wait_until(description, SETTLE_TIMEOUT, || condition().then_some(()));
        assert!(result.is_ok(), "{result:?}\n{}", self.0.agent.log());
    }

    pub fn wait_until_directory_is_offered(&self) {
        self.wait_until("the console offers the directory", || {
            self.request("sign-in", "", None)["has_ldap"] == true
        });
    }
}

pub fn code_for(secret: &str) -> String {
    let code = run(Command::new("python3").args(["-c", AUTHENTICATOR, secret]));
    code.expect("code is computed").trim().to_owned()
}

/// Returns the reason for a refusal, or nothing for any other response.
pub fn why(response: &Value) -> &str {
    response["error"]["details"]["why"].as_str().unwrap_or_default()
}
