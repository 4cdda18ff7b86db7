//! SSH host key verification against a real `sshd`: unknown keys need confirmation, and changed or revoked
//! keys are refused.

use api::client::TransportError as _;
use ssh_client::{SshError, SshOptions, SshTarget, connect};
use support::{ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions, TestHost};

/// Starts an SSH server that accepts the desktop's key. Its host keys are not in `known_hosts` yet.
fn setup(host_keys: &[KeyKind]) -> (SshClientHome, TestHost, SshServer, SshServerOptions) {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let host = TestHost::new().expect("host is created");
    let options = SshServerOptions {
        host_keys: host_keys.to_vec(),
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts");
    (desktop, host, server, options)
}

#[tokio::test]
async fn unknown_host_key_needs_confirmation_and_is_then_remembered() {
    let (desktop, host, server, _) = setup(&[KeyKind::Ed25519]);
    let target = SshClientHome::target(host.address().to_string());
    let presented = match connect(&target, &desktop.ssh_options()).await {
        Err(SshError::HostKeyUnknown {
            address,
            key_type,
            fingerprint,
        }) => {
            assert_eq!(address, format!("{}:22", host.address()));
            assert_eq!(key_type, "ssh-ed25519");
            fingerprint
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(
        presented,
        server.host_keys[0]
            .fingerprint()
            .expect("fingerprint is computed")
    );
    assert!(
        !desktop.ssh_path("known_hosts").exists(),
        "an unconfirmed key must not be recorded"
    );

    let wrong_fingerprint = SshOptions {
        accepted_fingerprints: vec!["SHA256:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA".into()],
        ..desktop.ssh_options()
    };
    let error = connect(&target, &wrong_fingerprint)
        .await
        .expect_err("accepting another fingerprint does not trust this key");
    assert!(matches!(error, SshError::HostKeyUnknown { .. }), "{error:?}");

    let accepted = SshOptions {
        accepted_fingerprints: vec![presented],
        ..desktop.ssh_options()
    };
    connect(&target, &accepted)
        .await
        .expect("accepted host key is trusted");
    connect(&target, &desktop.ssh_options())
        .await
        .expect("host key is remembered");
}

#[tokio::test]
async fn changed_host_key_is_refused_even_if_confirmed() {
    let (desktop, host, server, options) = setup(&[KeyKind::Ed25519]);
    let target = SshClientHome::target(host.address().to_string());
    desktop
        .trust_host_keys(&host.address().to_string(), &server)
        .expect("host key is recorded");
    connect(&target, &desktop.ssh_options())
        .await
        .expect("known host key is trusted");

    drop(server);
    let server =
        SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts with a new host key");
    let fingerprint = server.host_keys[0]
        .fingerprint()
        .expect("fingerprint is computed");
    let confirmed = SshOptions {
        accepted_fingerprints: vec![fingerprint.clone()],
        ..desktop.ssh_options()
    };
    for options in [desktop.ssh_options(), confirmed] {
        match connect(&target, &options).await {
            Err(error @ SshError::HostKeyChanged { .. }) => {
                let api_error = error.to_api();
                assert_eq!(api_error.code, api::ErrorCode::HostKeyChanged);
                assert!(api_error.message.contains(&fingerprint), "{api_error}");
                let location = format!("{}:1", desktop.ssh_path("known_hosts").display());
                assert_eq!(api_error.details["known_hosts_line"], location.as_str().into());
                assert!(error.needs_user_action());
            }
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn client_negotiates_the_host_key_type_in_known_hosts() {
    let (desktop, host, server, _) = setup(&[KeyKind::Ed25519, KeyKind::Rsa, KeyKind::Ecdsa256]);
    for key in &server.host_keys {
        let line = format!("{} {}\n", host.address(), key.public);
        desktop
            .write_ssh_file("known_hosts", &line)
            .expect("known_hosts is written");
        connect(
            &SshClientHome::target(host.address().to_string()),
            &desktop.ssh_options(),
        )
        .await
        .unwrap_or_else(|err| panic!("{}: {err:?}", key.public));
    }
}

#[tokio::test]
async fn host_key_of_a_different_type_counts_as_changed() {
    let (desktop, host, _server, _) = setup(&[KeyKind::Ed25519]);
    let other =
        SshKey::generate(&desktop.ssh_path("other"), KeyKind::Ecdsa256, "").expect("key is generated");
    let line = format!("{} {}\n", host.address(), other.public);
    desktop
        .write_ssh_file("known_hosts", &line)
        .expect("known_hosts is written");
    let error = connect(
        &SshClientHome::target(host.address().to_string()),
        &desktop.ssh_options(),
    )
    .await
    .expect_err("host key is refused");
    assert!(matches!(error, SshError::HostKeyChanged { .. }), "{error:?}");
}

#[tokio::test]
async fn revoked_host_key_is_refused_even_if_confirmed() {
    let (desktop, host, server, _) = setup(&[KeyKind::Ed25519]);
    let line = format!("@revoked * {}\n", server.host_keys[0].public);
    desktop
        .write_ssh_file("known_hosts", &line)
        .expect("known_hosts is written");
    let options = SshOptions {
        accepted_fingerprints: vec![
            server.host_keys[0]
                .fingerprint()
                .expect("fingerprint is computed"),
        ],
        ..desktop.ssh_options()
    };
    let error = connect(&SshClientHome::target(host.address().to_string()), &options)
        .await
        .expect_err("host key is refused");
    assert!(matches!(error, SshError::HostKeyRevoked { .. }), "{error:?}");
}

#[tokio::test]
async fn host_certificate_from_a_known_ca_is_trusted_for_its_principal() {
    let (desktop, host, server, options) = setup(&[KeyKind::Ed25519]);
    let authority =
        SshKey::generate(&desktop.ssh_path("authority"), KeyKind::Ecdsa256, "").expect("key is generated");
    let address = host.address().to_string();
    for (principal, is_trusted) in [(address.as_str(), true), ("another.example", false)] {
        let host_key = &server.host_keys[0].path;
        let mut sign = std::process::Command::new("ssh-keygen");
        sign.arg("-q").arg("-s").arg(&authority.path);
        sign.args(["-I", "machine", "-h", "-n", principal, "-V", "-1h:+1h"])
            .arg(host_key);
        support::run(&mut sign).expect("host key is signed");
        let certified = SshServerOptions {
            port: 2222,
            config: format!("HostCertificate {}-cert.pub", host_key.display()),
            ..options.clone()
        };
        let line = format!("@cert-authority [{address}]:2222 {}\n", authority.public);
        desktop
            .write_ssh_file("known_hosts", &line)
            .expect("known_hosts is written");
        let second = support::SshServer::start_with_keys_of(ExecTarget::TestHost(&host), &certified, &server)
            .expect("second sshd starts");
        let target = SshTarget {
            port: Some(2222),
            ..SshClientHome::target(address.clone())
        };
        match (connect(&target, &desktop.ssh_options()).await, is_trusted) {
            (Ok(_), true) | (Err(SshError::HostKeyUnknown { .. }), false) => {}
            (other, _) => panic!("{principal}: {other:?}\n{}", second.log()),
        }
    }
}
