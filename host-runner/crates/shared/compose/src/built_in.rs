//! The apps that Millpond ships.

use api::stream_digest::StreamDigest;
use api::{AppProject, InstanceSpec, Mib};
use serde::Serialize;
use ts_rs::TS;

use crate::instance::{AppSize, sized_spec};

/// The name, the title, the Compose file, and the GiB of memory and of the data disk.
const APPS: [(&str, &str, &str, u32, u32); 9] = [
    ("gitea", "Gitea", include_str!("../apps/gitea.yaml"), 2, 20),
    (
        "home-assistant",
        "Home Assistant",
        include_str!("../apps/home-assistant.yaml"),
        2,
        20,
    ),
    ("immich", "Immich", include_str!("../apps/immich.yaml"), 8, 100),
    (
        "jellyfin",
        "Jellyfin",
        include_str!("../apps/jellyfin.yaml"),
        2,
        20,
    ),
    (
        "nextcloud",
        "Nextcloud",
        include_str!("../apps/nextcloud.yaml"),
        2,
        20,
    ),
    (
        "paperless-ngx",
        "Paperless-ngx",
        include_str!("../apps/paperless-ngx.yaml"),
        4,
        20,
    ),
    ("pi-hole", "Pi-hole", include_str!("../apps/pi-hole.yaml"), 2, 20),
    (
        "uptime-kuma",
        "Uptime Kuma",
        include_str!("../apps/uptime-kuma.yaml"),
        2,
        20,
    ),
    (
        "vaultwarden",
        "Vaultwarden",
        include_str!("../apps/vaultwarden.yaml"),
        2,
        20,
    ),
];

/// The SHA-256 digests of released Compose files that had a fault, with the names of their apps.
const FAULTY_FILES: [(&str, &str); 2] = [
    (
        "7701be5781043ac67253d27c769add45acbe6c5d1b049803fa5977c75e02527b",
        "home-assistant",
    ),
    (
        "7e2e15417865db09fa3f9379d080c0011667d22afc9454b91ab306eb4e083006",
        "jellyfin",
    ),
];

/// A project, and a name for its instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, TS)]
pub struct NamedProject {
    pub name: String,
    pub project: AppProject,
}

/// A built-in app, with the size that suits it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, TS)]
pub struct CatalogApp {
    pub title: String,
    pub app: NamedProject,
    pub size: AppSize,
    /// What a host needs room for.
    pub spec: InstanceSpec,
}

pub fn built_in_apps() -> Vec<NamedProject> {
    app_catalog().into_iter().map(|entry| entry.app).collect()
}

/// Returns the project with today's Compose file, if it has the faulty one of a built-in app. An edited file is the user's.
pub fn repair_built_in(project: &AppProject) -> Option<AppProject> {
    let file = AppProject::COMPOSE_FILES[0];
    let digest = StreamDigest::of(project.files.get(file)?.as_bytes()).to_string();
    let (_, name) = FAULTY_FILES.into_iter().find(|(faulty, _)| *faulty == digest)?;
    let (_, _, text, ..) = APPS.into_iter().find(|app| app.0 == name)?;

    let mut repaired = project.clone();
    repaired.files.insert(file.to_owned(), text.to_owned());
    Some(repaired)
}

pub fn app_catalog() -> Vec<CatalogApp> {
    let entry = |(name, title, text, memory_gib, data_gib): (&str, &str, &str, u32, u32)| {
        let size = AppSize {
            memory_mib: Mib(memory_gib * 1024),
            data_mib: Mib(data_gib * 1024),
            ..AppSize::DEFAULT
        };
        let project = AppProject {
            files: [(AppProject::COMPOSE_FILES[0].to_owned(), text.to_owned())].into(),
            ..AppProject::default()
        };

        CatalogApp {
            title: title.to_owned(),
            app: NamedProject {
                name: name.to_owned(),
                project,
            },
            size,
            spec: sized_spec(name, size),
        }
    };
    APPS.map(entry).into()
}
