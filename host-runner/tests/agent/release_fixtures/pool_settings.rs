//! What release 0.4.0 kept per host, or inside a service, joins the pool's notification targets and certificates.

use api::{CertificateStatus, NotificationSettings, RecordSet, Service, WebConsoleConfig, WebConsoleStatus};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use super::cli;
use super::fixture::Fixture;
use crate::support::{BOOT_TIMEOUT, DEFAULT_TIMEOUT, TestAgent, eventually};

/// As the pool lists them. The first two were the default targets of boreas and atlas.
const TARGETS: [&str; 3] = [
    "cellar@example.com",
    "https://hooks.example.com/…",
    "pager@example.com",
];

async fn targets(agent: &TestAgent) -> Vec<String> {
    let settings: NotificationSettings = agent.get("/v1/notifications/settings").await;
    let mut addresses: Vec<_> = settings
        .targets
        .into_iter()
        .map(|target| target.address)
        .collect();
    addresses.sort();
    addresses
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_that_are_upgraded_together_share_their_targets_and_certificates() {
    let fixture = Fixture::unpack((0, 4, 0));
    let (atlas, boreas) = fixture.upgrade_both().await;

    for agent in [&atlas.agent, &boreas.agent] {
        eventually("the host has all targets", BOOT_TIMEOUT, async || {
            (targets(agent).await == TARGETS).then_some(())
        })
        .await;
        eventually("the key leaves the definition", BOOT_TIMEOUT, async || {
            let stored = std::fs::read_to_string(agent.state_dir().join("services.json")).unwrap();
            (!stored.contains("PRIVATE KEY")).then_some(())
        })
        .await;

        let shop = shop(agent).await;
        assert_eq!(
            shop.spec.certificate.unwrap().trim(),
            fixture.secret("service.pem")
        );
        assert_eq!(
            served_certificate(agent, shop.id).await,
            fixture.secret("service.pem")
        );
        assert_eq!(certificate_names(agent).await, ["shop", "web-console"]);
    }

    cli(&atlas.agent, &["pool", "notifications", "disable"]).await;
    eventually("both default targets are removed", BOOT_TIMEOUT, async || {
        (targets(&boreas.agent).await == TARGETS[2..]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_target_and_certificate_stay_removed_if_the_migration_runs_again() {
    let fixture = Fixture::unpack((0, 4, 0));
    let files = ["notifications.json", "services.json"];
    let originals = files.map(|file| std::fs::read(fixture.path("boreas").join(file)).unwrap());
    let mut boreas = fixture.upgrade("boreas").await;
    let agent = &mut boreas.agent;

    wait_for_adoption(agent).await;
    cli(agent, &["pool", "notifications", "remove", TARGETS[0]]).await;
    let path = format!("/v1/certificates/{}", shop(agent).await.id);
    assert_eq!(
        agent.call(Method::DELETE, &path, "").await.status,
        StatusCode::NO_CONTENT
    );

    // As if the agent had been killed before it could rewrite these files.
    agent.sigkill();
    for (file, original) in files.iter().zip(originals) {
        std::fs::write(agent.state_dir().join(file), original).unwrap();
    }
    agent.launch().await;

    let state = eventually("the load balancer has made a pass", BOOT_TIMEOUT, async || {
        agent.get::<api::HostInfo>("/v1/host").await.services.pop()
    });
    assert!(!state.await.has_certificate);
    assert_eq!(shop(agent).await.spec.certificate, None);
    assert_eq!(targets(agent).await, TARGETS[2..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pasted_certificates_are_repaired_and_go_with_their_service() {
    let fixture = Fixture::unpack((0, 4, 0));
    let quoted = fixture.secret("service.pem").replace('\n', "\n> ");
    edit_state(&fixture, "services.json", |file| {
        file["services"][0]["spec"]["certificate"] = json!(quoted);
    });
    edit_state(&fixture, "records.json", |file| {
        record(file, "notifications/mail-server")["ca_certificate"] = json!(quoted);
    });

    let atlas = fixture.upgrade("atlas").await;
    let agent = &atlas.agent;
    wait_for_adoption(agent).await;
    let id = shop(agent).await.id;
    assert_eq!(served_certificate(agent, id).await, fixture.secret("service.pem"));

    eventually("the authority is repaired", DEFAULT_TIMEOUT, async || {
        let settings: NotificationSettings = agent.get("/v1/notifications/settings").await;
        pki::pem::certificates(&settings.mail_server?.ca_certificate?).ok()
    })
    .await;

    // An edit sends the pasted text back.
    cli(agent, &["service", "update", "shop", "--public"]).await;
    assert_eq!(served_certificate(agent, id).await, fixture.secret("service.pem"));

    agent
        .call(Method::DELETE, &format!("/v1/services/{id}"), "")
        .await;
    eventually("the certificate is deleted", DEFAULT_TIMEOUT, async || {
        let left: RecordSet = agent.get(&format!("/v1/records?prefix=certificates/{id}")).await;
        left.records
            .iter()
            .all(|record| record.value.is_null())
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn console_keeps_the_self_signed_certificate_that_browsers_have_accepted() {
    let console = format!("certificates/{}", Uuid::nil());

    for was_in_use in [true, false] {
        let fixture = Fixture::unpack((0, 4, 0));
        let mut accepted = Value::Null;
        edit_state(&fixture, "records.json", |file| {
            // The fixture's own is due for renewal some day.
            let now = jiff::Timestamp::now().as_second();
            accepted = json!(pki::self_signed::generate(vec!["localhost".to_owned()], now).unwrap());
            record(file, "web-console/self-signed")["pem"] = accepted.clone();

            if was_in_use {
                *record(file, &format!("{console}/issued")) = Value::Null;
            }
        });

        let atlas = fixture.upgrade("atlas").await;
        let agent = &atlas.agent;
        if !was_in_use {
            agent.call(Method::DELETE, &format!("/v1/{console}"), "").await;
        }

        let config: WebConsoleConfig = agent.get("/v1/web-console/config").await;
        assert_eq!(config.certificate, accepted.as_str().unwrap());
        assert!(
            agent
                .get::<WebConsoleStatus>("/v1/web-console")
                .await
                .fingerprint
                .is_some()
        );
        assert!(!certificate_names(agent).await.contains(&"web-console".to_owned()));
    }
}

/// Changes a state file of atlas before its upgrade.
fn edit_state(fixture: &Fixture, name: &str, edit: impl FnOnce(&mut Value)) {
    let path = fixture.path("atlas").join(name);
    let mut file = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    edit(&mut file);
    std::fs::write(path, file.to_string()).unwrap();
}

fn record<'a>(file: &'a mut Value, key: &str) -> &'a mut Value {
    let mut records = file["records"].as_array_mut().unwrap().iter_mut();
    &mut records.find(|record| record["key"] == key).unwrap()["value"]
}

async fn shop(agent: &TestAgent) -> Service {
    agent.get::<Vec<Service>>("/v1/services").await.remove(0)
}

async fn wait_for_adoption(agent: &TestAgent) {
    eventually("the service's certificate is listed", BOOT_TIMEOUT, async || {
        let names = certificate_names(agent).await;
        names.contains(&"shop".to_owned()).then_some(())
    })
    .await;
}

async fn certificate_names(agent: &TestAgent) -> Vec<String> {
    let certificates: Vec<CertificateStatus> = agent.get("/v1/certificates").await;
    let mut names: Vec<_> = certificates.into_iter().map(|status| status.name).collect();
    names.sort();
    names
}

/// Returns the record from which this release and 0.4.0 both serve a service's port.
async fn served_certificate(agent: &TestAgent, id: Uuid) -> String {
    let found: RecordSet = agent
        .get(&format!("/v1/records?prefix=certificates/{id}/issued"))
        .await;
    found.records[0].value["pem"].as_str().unwrap().trim().to_owned()
}
