//! Installing the user's public key on a host that was added with a password, tested against a real `sshd`.

use millpond_backend::commands::Command;
use millpond_backend::contract::{
    AddHostOutcome, AddHostRequest, CommandError, HostAddress, LoginCredentials,
};
use support::{
    AgentOptions, AgentProcess, ExecTarget, KeyKind, PASSWORD, SshClientHome, SshKey, SshServer,
    SshServerOptions, TestHost, USER, run,
};
use uuid::Uuid;

use crate::desktop_user::DesktopUser;

/// Selects the file that `sshd` uses by default.
const DEFAULT_KEYS_FILE: &str = "AuthorizedKeysFile .ssh/authorized_keys";

struct Fixture {
    // Drop order matters: dropping the host after its services kills any process that is left on it.
    _server: SshServer,
    _agent: AgentProcess,
    host: TestHost,
    desktop: SshClientHome,
}

impl Fixture {
    /// Starts a host whose `sshd` accepts passwords and has the additional settings in `config`.
    fn new(config: &str) -> Self {
        let host = TestHost::new().expect("host is created");
        let place = ExecTarget::TestHost(&host);
        let program = support::host_runner().expect("agent binary is built");
        host.install_binary(&program).expect("agent binary is installed");
        let agent = AgentProcess::start(place, AgentOptions::default()).expect("agent starts");
        run(host.command("chmod").arg("666").arg(agent.socket()))
            .expect("agent socket is made accessible to the user");
        let options = SshServerOptions {
            config: format!("PasswordAuthentication yes\n{config}"),
            ..SshServerOptions::default()
        };
        let server = SshServer::start(place, &options).expect("sshd starts");
        let desktop = SshClientHome::new().expect("desktop home is created");
        let address = host.address().to_string();
        desktop
            .trust_host_keys(&address, &server)
            .expect("host key is recorded");
        Self {
            _server: server,
            _agent: agent,
            host,
            desktop,
        }
    }

    /// Runs a script as the login user in their home directory, and returns its output.
    fn run_as_user(&self, script: &str) -> String {
        let mut command = self.host.command("runuser");
        run(command.args(["-u", USER, "--", "sh", "-ec", &format!("cd ~{USER}; {script}")]))
            .unwrap_or_else(|err| panic!("{err}"))
    }

    async fn add_host(&self, user: &DesktopUser, answers: LoginCredentials) -> AddHostOutcome {
        let request = AddHostRequest {
            address: HostAddress::Ssh {
                host: self.host.address().to_string(),
                user: Some(USER.into()),
                port: None,
                identity_file: None,
            },
            name: None,
            credentials: answers,
        };
        let outcome = user.invoke("add", Command::HostAdd { request }).await;
        outcome.expect("add command succeeds")
    }

    /// Starts a new app with no stored password, and returns it with the outcome of its first attempt to add
    /// the host.
    async fn start_app(&self) -> (DesktopUser, AddHostOutcome) {
        let user = DesktopUser::start("/nowhere/api.sock".into(), self.desktop.ssh_options()).await;
        let outcome = self.add_host(&user, LoginCredentials::default()).await;
        (user, outcome)
    }

    /// Adds the host with the password, then authorizes the key twice to check that the command is
    /// idempotent.
    async fn add_and_authorize_key(&self) -> Result<(), CommandError> {
        let (user, AddHostOutcome::PasswordNeeded { login, .. }) = self.start_app().await else {
            panic!("expected a password prompt on the first attempt");
        };
        let answers = LoginCredentials {
            secrets: [(login, PASSWORD.to_owned())].into(),
            ..LoginCredentials::default()
        };
        let AddHostOutcome::Added { host } = self.add_host(&user, answers).await else {
            panic!("expected the password to be accepted");
        };
        let result = authorize_key(&user, host.id).await;
        let result = result.and(authorize_key(&user, host.id).await);
        user.app.shut_down().await;
        result
    }
}

async fn authorize_key(user: &DesktopUser, host_id: Uuid) -> Result<(), CommandError> {
    user.invoke("key", Command::UserKeyAuthorize { host: host_id })
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn user_without_a_key_needs_no_password_after_authorization() {
    let fixture = Fixture::new(DEFAULT_KEYS_FILE);
    fixture.run_as_user("rmdir .ssh");
    fixture.add_and_authorize_key().await.expect("key is authorized");
    assert_eq!(
        fixture.run_as_user("stat -c %a .ssh .ssh/authorized_keys"),
        "700\n600\n"
    );
    let (user, outcome) = fixture.start_app().await;
    assert!(matches!(outcome, AddHostOutcome::Added { .. }), "{outcome:?}");
    user.app.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_is_appended_once_with_its_comment_intact() {
    let fixture = Fixture::new(DEFAULT_KEYS_FILE);
    let key = SshKey::generate(
        &fixture.desktop.ssh_path("id_ed25519"),
        KeyKind::Ed25519,
        "secret",
    )
    .expect("key is generated");
    let line = format!(r#"{} Ada's "$(laptop)" \n *"#, key.public);
    std::fs::write(fixture.desktop.ssh_path("id_ed25519.pub"), &line).expect("public key file is written");
    fixture.run_as_user("printf '# no end of line' > .ssh/authorized_keys");
    fixture
        .add_and_authorize_key()
        .await
        .expect("key with a passphrase is authorized");
    assert_eq!(
        fixture.run_as_user("cat .ssh/authorized_keys"),
        format!("# no end of line\n{line}\n")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn authorization_reports_a_rejected_or_unwritable_key() {
    let pubkey_auth_disabled = Fixture::new("PubkeyAuthentication no");
    let read_only_ssh_dir = Fixture::new(DEFAULT_KEYS_FILE);
    read_only_ssh_dir.run_as_user("chmod 500 .ssh");
    for (fixture, reason) in [
        (pubkey_auth_disabled, "key_not_enough"),
        (read_only_ssh_dir, "key_not_kept"),
    ] {
        let refused = fixture
            .add_and_authorize_key()
            .await
            .expect_err("authorization fails");
        assert_eq!(refused.error.details["why"], reason.into(), "{refused:?}");
    }
}
