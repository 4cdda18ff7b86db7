//! Today's app opens the database of each release, as `tests/write-release-fixture.sh` has filled it.

use std::path::Path;
use std::sync::Arc;

use api::Mib;
use millpond_backend::app::App;
use millpond_backend::contract::{ActivityKind, HostAddress, Settings, ThemeChoice, ViewMode};
use millpond_backend::history::{FILE_NAME, History};
use planner::placement::PolicyName;

use crate::harness::MockDialer;

#[tokio::test]
async fn database_of_each_release_keeps_its_content() {
    let inputs = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/inputs");
    let files = std::fs::read_dir(inputs).expect("list the inputs");
    let mut databases: Vec<_> = files.map(|file| file.expect("read an entry").path()).collect();
    databases.retain(|path| path.extension().is_some_and(|extension| extension == "sqlite"));
    assert!(databases.len() >= 3, "{databases:?}");

    for database in databases {
        println!("opening {}", database.display());
        let dir = tempfile::tempdir().expect("create temp dir");
        std::fs::copy(database, dir.path().join(FILE_NAME)).expect("copy the database");
        let history = History::open(dir.path()).await.expect("open database");

        assert_hosts(&history).await;
        assert_template(&history).await;

        let activity = history.activity(None, 100).await.expect("read activity");
        let mut entries = activity.entries.iter();
        let added = entries.find(|entry| entry.kind == ActivityKind::HostAdded);
        assert_eq!(added.and_then(|entry| entry.host.as_deref()), Some("boreas"));
        history.close().await;

        // Only the app puts this computer's settings and the pool's together.
        let app = App::start(dir.path(), Arc::new(MockDialer::default())).await;
        let app = app.expect("start app");
        assert_settings(&app.initial_state().await.settings);
        app.shut_down().await;
    }
}

async fn assert_hosts(history: &History) {
    let hosts = history.hosts().await.expect("read hosts");
    let [atlas, boreas] = hosts.as_slice() else {
        panic!("expected two hosts: {hosts:?}");
    };

    assert_eq!(
        (atlas.name.as_str(), &atlas.address),
        ("atlas", &HostAddress::Local)
    );
    assert_eq!(boreas.name, "boreas");
    let HostAddress::Ssh { host, user, port, .. } = &boreas.address else {
        panic!("expected an SSH address: {boreas:?}");
    };
    assert_eq!(
        (host.as_str(), user.as_deref(), *port),
        ("192.168.77.2", Some("root"), Some(22))
    );

    // The app shows these while a host is unreachable.
    let locations = history.locations().await.expect("read locations");
    for (host, name) in [(atlas, "web"), (atlas, "db"), (boreas, "mail")] {
        let cached = history
            .cached_host(host.id)
            .await
            .expect("read cached host state");
        let cached = cached.expect("the host's last state is known");
        let instance = cached
            .instances
            .iter()
            .find(|instance| instance.spec.name == name);
        let id = instance.expect("the instance is known").id;

        let location = locations.iter().find(|location| location.instance == id);
        assert_eq!(location.map(|location| location.agent_id), Some(cached.info.id));
    }
}

async fn assert_template(history: &History) {
    let templates = history.templates().await.expect("read templates");
    let [template] = templates.as_slice() else {
        panic!("expected one template: {templates:?}");
    };

    assert_eq!(template.title.as_deref(), Some("网站 server"));
    assert_eq!(template.name_prefix, "site");

    let spec = &template.spec;
    assert_eq!(
        (spec.image.as_str(), spec.vcpus, spec.memory_mib),
        ("base", 2, Mib(512))
    );
    assert_eq!(spec.disks, [api::DiskSpec::new(Mib(64))]);
    assert_eq!(spec.ports[0].guest, 443);
}

fn assert_settings(settings: &Settings) {
    assert_eq!(settings.theme, ThemeChoice::Dark);
    assert_eq!(settings.language.as_deref(), Some("zh-CN"));
    assert_eq!(settings.placement, PolicyName::Pack);
    assert_eq!(settings.view, ViewMode::List);
    assert_eq!(settings.console_text_px, Some(16));
    assert_eq!(settings.zoom_percent, Some(125));
    assert!(settings.templates_collapsed);
}
