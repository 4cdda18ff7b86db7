//! SSH login prompts: passwords are stored per login, and keyboard-interactive challenges such as one-time
//! codes are passed to the user verbatim.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use api::client::TransportError as _;
use russh::keys::load_secret_key;
use russh::server::{self, Auth, Response};
use russh::{MethodKind, MethodSet};
use ssh_client::{AuthChallenge, AuthPrompter, Secrets, SshError, SshOptions, SshTarget, connect};
use support::{
    ExecTarget, KeyKind, PASSWORD, SshClientHome, SshKey, SshServer, SshServerOptions, TestHost, USER,
};
use tokio::net::TcpListener;

/// An SSH server that asks for a password and then a one-time code.
struct TwoFactorServer {
    password_given: bool,
}

impl server::Handler for TwoFactorServer {
    type Error = russh::Error;

    async fn auth_keyboard_interactive<'a>(
        &'a mut self,
        _: &str,
        _: &str,
        response: Option<Response<'a>>,
    ) -> Result<Auth, russh::Error> {
        let answer = response.and_then(|mut answers| answers.next());
        let challenge = |instructions: &'static str, prompt: &'static str, echo| Auth::Partial {
            name: Cow::Borrowed(""),
            instructions: Cow::Borrowed(instructions),
            prompts: Cow::Owned(vec![(Cow::Borrowed(prompt), echo)]),
        };
        Ok(match answer.as_deref() {
            None => {
                self.password_given = false;
                challenge("", "Password: ", false)
            }
            Some(given) if !self.password_given && given == PASSWORD.as_bytes() => {
                self.password_given = true;
                challenge("Sent to your phone", "Verification code: ", true)
            }
            Some(b"123456") if self.password_given => Auth::Accept,
            Some(_) => Auth::reject(),
        })
    }
}

/// Gives scripted answers in order, and records the challenges that it receives.
#[derive(Debug, Default)]
struct ScriptedPrompter {
    answers: Mutex<VecDeque<&'static str>>,
    challenges: Mutex<Vec<AuthChallenge>>,
}

#[async_trait::async_trait]
impl AuthPrompter for ScriptedPrompter {
    async fn answer(&self, challenge: AuthChallenge) -> Option<Vec<zeroize::Zeroizing<String>>> {
        self.challenges
            .lock()
            .expect("mutex is not poisoned")
            .push(challenge);
        let answer = self.answers.lock().expect("mutex is not poisoned").pop_front()?;
        Some(vec![answer.to_owned().into()])
    }
}

struct Fixture {
    desktop: SshClientHome,
    target: SshTarget,
    login: String,
}

async fn start_two_factor_server() -> Fixture {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key = SshKey::generate(&desktop.ssh_path("host"), KeyKind::Ed25519, "").expect("key is generated");
    let config = Arc::new(server::Config {
        keys: vec![load_secret_key(&key.path, None).expect("host key loads")],
        methods: MethodSet::from(&[MethodKind::KeyboardInteractive][..]),
        auth_rejection_time: std::time::Duration::ZERO,
        ..server::Config::default()
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listener binds");
    let address = listener.local_addr().expect("listener has an address");
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let handler = TwoFactorServer {
                password_given: false,
            };
            let config = Arc::clone(&config);
            tokio::spawn(async move {
                if let Ok(session) = server::run_stream(config, stream, handler).await {
                    let _ = session.await;
                }
            });
        }
    });
    let line = format!("[127.0.0.1]:{} {}\n", address.port(), key.public);
    desktop
        .write_ssh_file("known_hosts", &line)
        .expect("known_hosts is written");
    Fixture {
        desktop,
        target: SshTarget {
            user: Some("ada".into()),
            port: Some(address.port()),
            ..SshClientHome::target("127.0.0.1")
        },
        login: format!("ada@{address}"),
    }
}

impl Fixture {
    fn options_with(&self, prompter: Option<Arc<ScriptedPrompter>>) -> SshOptions {
        SshOptions {
            secrets: [(self.login.clone(), PASSWORD)].into_iter().collect(),
            person: prompter.map(|prompter| prompter as Arc<dyn AuthPrompter>),
            ..self.desktop.ssh_options()
        }
    }
}

#[tokio::test]
async fn one_time_code_is_prompted_verbatim_and_never_answered_with_the_password() {
    let fixture = start_two_factor_server().await;
    let prompter = Arc::new(ScriptedPrompter {
        answers: Mutex::new(["000000", "123456"].into()),
        ..ScriptedPrompter::default()
    });
    connect(
        &fixture.target,
        &fixture.options_with(Some(Arc::clone(&prompter))),
    )
    .await
    .expect("second code is accepted");
    let challenges = prompter.challenges.lock().expect("mutex is not poisoned");
    assert_eq!(challenges.len(), 2, "{challenges:?}");
    assert_eq!(challenges[0].login, fixture.login);
    assert_eq!(challenges[0].instructions.trim(), "Sent to your phone");
    assert_eq!(challenges[0].prompts[0].text, "Verification code:");
    assert!(challenges[0].prompts[0].echo);
}

#[tokio::test]
async fn login_without_a_prompter_reports_that_user_input_is_needed() {
    let fixture = start_two_factor_server().await;
    let error = connect(&fixture.target, &fixture.options_with(None))
        .await
        .expect_err("login fails without a code");
    assert!(error.needs_user_action(), "{error}");
    assert_eq!(error.to_api().details["why"], "questions".into());

    // A missing password is an error and not a prompt, so that the app can store it for the next connection.
    let without_password = SshOptions {
        secrets: Secrets::default(),
        ..fixture.options_with(Some(Arc::default()))
    };
    match connect(&fixture.target, &without_password).await {
        Err(SshError::AuthenticationFailed {
            password_possible: true,
            password_refused: false,
            ..
        }) => {}
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn passwords_are_per_login_including_jump_hosts() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let jump_host = TestHost::new().expect("host is created");
    let options = |port, listen| SshServerOptions {
        port,
        listen,
        config: "PasswordAuthentication yes".into(),
        ..SshServerOptions::default()
    };
    let place = ExecTarget::TestHost(&jump_host);
    let outer = SshServer::start(place, &options(22, "0.0.0.0")).expect("sshd starts");
    let inner = SshServer::start(place, &options(2201, "127.0.0.1")).expect("sshd starts");
    let address = jump_host.address().to_string();
    desktop
        .trust_host_keys(&address, &outer)
        .expect("host key is recorded");
    desktop
        .trust_host_keys("[127.0.0.1]:2201", &inner)
        .expect("host key is recorded");
    let config =
        format!("Host inner\n HostName 127.0.0.1\n Port 2201\n ProxyJump {USER}@{address}\n User {USER}\n");
    desktop
        .write_ssh_file("config", &config)
        .expect("SSH config is written");

    let logins = [format!("{USER}@{address}:22"), format!("{USER}@127.0.0.1:2201")];
    for password_count in 0..=logins.len() {
        let options = SshOptions {
            secrets: logins[..password_count]
                .iter()
                .map(|login| (login.clone(), PASSWORD))
                .collect(),
            ..desktop.ssh_options()
        };
        match (
            connect(&SshClientHome::target("inner"), &options).await,
            logins.get(password_count),
        ) {
            (Ok(_), None) => {}
            (Err(error @ SshError::AuthenticationFailed { .. }), Some(login)) => {
                assert_eq!(error.to_api().details["login"], login.as_str().into());
            }
            (other, _) => panic!("with {password_count} passwords: {other:?}"),
        }
    }
}
