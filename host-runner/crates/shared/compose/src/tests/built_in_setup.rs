//! Runs the setup scripts of the built-in apps on a directory that stands for their volume.

use std::fs;
use std::process::Command;

use api::AppProject;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::model::ProjectModel;
use crate::{built_in_apps, repair_built_in};

const HTTP_STORE: &str = ".storage/http";
const YAML: &str = "configuration.yaml";
const DEFAULT_YAML: &str = "default_config:\n";
const RELEASED_YAML: &str =
    "default_config:\n\nhttp:\n  use_x_forwarded_for: true\n  trusted_proxies: [10.0.0.0/8, 127.0.0.1]\n";
const NETWORK_XML: &str = "config/network.xml";
const URL: &str = "https://app.millpond.internal";

fn project(name: &str) -> AppProject {
    let mut apps = built_in_apps().into_iter();
    apps.find(|app| app.name == name).unwrap().project
}

struct Volume(TempDir);

impl Volume {
    fn with(files: &[(&str, &str)]) -> Self {
        let volume = Self(tempfile::tempdir().unwrap());
        for (file, text) in files {
            volume.write(file, text);
        }
        volume
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap_or_default()
    }

    fn http_store(&self) -> Value {
        serde_json::from_str(&self.read(HTTP_STORE)).unwrap()
    }

    fn set_up(&self, app: &str, url: &str) {
        let model = ProjectModel::load(&project(app));
        let service = model.root.find(&["services", "setup"]).unwrap();
        let mut script = service.list("command")[0].text.clone();
        for start in [' ', '=', '"'] {
            script = script.replace(
                &format!("{start}/config"),
                &format!("{start}{}", self.0.path().display()),
            );
        }

        let mut shell = Command::new("sh");
        let output = shell
            .args(["-ec", &script])
            .env("MILLPOND_URL", url)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

/// Source: Home Assistant, `homeassistant/components/http/config.py`.
#[test]
fn new_home_assistant_has_its_proxies_as_a_confirmed_setting() {
    let volume = Volume::with(&[(YAML, DEFAULT_YAML)]);
    volume.set_up("home-assistant", URL);

    let stable = json!({
        "server_port": 8123,
        "cors_allowed_origins": ["https://cast.home-assistant.io"],
        "ip_ban_enabled": true,
        "login_attempts_threshold": -1,
        "ssl_profile": "modern",
        "use_x_frame_options": true,
        "use_x_forwarded_for": true,
        "trusted_proxies": ["10.0.0.0/8", "127.0.0.1/32"],
    });
    let data = json!({ "stable": stable, "pending": null, "yaml_migration_done": true });
    assert_eq!(
        volume.http_store(),
        json!({ "key": "http", "version": 2, "minor_version": 1, "data": data })
    );
    assert_eq!(volume.read(YAML), DEFAULT_YAML);
}

#[test]
fn home_assistant_that_has_reverted_its_proxies_is_repaired() {
    let proxies = json!(["10.0.0.0/8", "127.0.0.1/32"]);
    let data = json!({
        "stable": { "ssl_profile": "intermediate", "error": null },
        "pending": { "use_x_forwarded_for": true, "trusted_proxies": proxies, "error": "not_promoted" },
        "yaml_migration_done": true,
    });
    let store = json!({ "key": "http", "version": 2, "minor_version": 2, "data": data });
    let yaml = format!("{RELEASED_YAML}\nlight:\n");
    let volume = Volume::with(&[(YAML, &yaml), (HTTP_STORE, &store.to_string())]);
    volume.set_up("home-assistant", URL);

    let mut expected = store;
    expected["data"]["stable"]["use_x_forwarded_for"] = json!(true);
    expected["data"]["stable"]["trusted_proxies"] = proxies;
    expected["data"]["pending"] = Value::Null;
    assert_eq!(volume.http_store(), expected);
    assert_eq!(volume.read(YAML), "default_config:\n\nlight:\n");
}

#[test]
fn home_assistant_keeps_the_users_own_settings() {
    let extended = format!("{RELEASED_YAML}# Mine\n  ip_ban_enabled: false\n");
    let own =
        r#"{"version": 2, "data": {"stable": {"trusted_proxies": ["192.168.1.2/32"]}, "pending": null}}"#;
    let older = r#"{"version": 1, "data": {"trusted_proxies": ["10.0.0.0"]}}"#;

    for (yaml, store) in [
        (extended.as_str(), own),
        (RELEASED_YAML, older),
        (RELEASED_YAML, "{"),
    ] {
        let volume = Volume::with(&[(YAML, yaml), (HTTP_STORE, store)]);
        volume.set_up("home-assistant", URL);
        assert_eq!([volume.read(YAML), volume.read(HTTP_STORE)], [yaml, store]);
    }

    let volume = Volume::with(&[(YAML, &extended)]);
    volume.set_up("home-assistant", URL);
    assert_eq!(volume.http_store()["data"]["yaml_migration_done"], false);
}

#[test]
fn jellyfin_learns_its_proxies_once_it_has_a_name() {
    let xml = |proxies: &str| format!("<NetworkConfiguration>{proxies}</NetworkConfiguration>\n");
    let none = xml("<KnownProxies />");
    let hosts = xml("<KnownProxies><string>10.0.0.0/8</string></KnownProxies>");
    let own = xml("<KnownProxies><string>192.168.1.2</string></KnownProxies>");

    let volume = Volume::with(&[]);
    volume.set_up("jellyfin", "");
    assert_eq!(volume.read(NETWORK_XML), "");
    volume.set_up("jellyfin", URL);
    assert_eq!(volume.read(NETWORK_XML), hosts);

    // The user has removed them.
    volume.write(NETWORK_XML, &none);
    volume.set_up("jellyfin", URL);
    assert_eq!(volume.read(NETWORK_XML), none);

    for (before, after) in [(&none, &hosts), (&own, &own)] {
        let existing = Volume::with(&[(NETWORK_XML, before)]);
        existing.set_up("jellyfin", URL);
        assert_eq!(existing.read(NETWORK_XML), *after);
    }
}

#[test]
fn only_an_unedited_faulty_file_is_replaced() {
    for (name, released) in [
        ("home-assistant", include_str!("released/home-assistant.yaml")),
        ("jellyfin", include_str!("released/jellyfin.yaml")),
    ] {
        let mut current = project(name);
        current.secrets.insert("MILLPOND_URL".to_owned(), URL.to_owned());
        let with_file = |text: String| AppProject {
            files: [("compose.yaml".to_owned(), text)].into(),
            ..current.clone()
        };

        assert_eq!(
            repair_built_in(&with_file(released.to_owned())),
            Some(current.clone())
        );
        assert_eq!(repair_built_in(&with_file(format!("{released}# Mine\n"))), None);
        assert_eq!(repair_built_in(&current), None);
    }
}
