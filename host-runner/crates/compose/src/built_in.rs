//! The apps that Millpond ships.

use api::AppProject;
use serde::Serialize;
use ts_rs::TS;

const APPS: [(&str, &str); 6] = [
    ("gitea", include_str!("../apps/gitea.yaml")),
    ("jellyfin", include_str!("../apps/jellyfin.yaml")),
    ("nextcloud", include_str!("../apps/nextcloud.yaml")),
    ("pi-hole", include_str!("../apps/pi-hole.yaml")),
    ("uptime-kuma", include_str!("../apps/uptime-kuma.yaml")),
    ("vaultwarden", include_str!("../apps/vaultwarden.yaml")),
];

/// A project, and a name for its instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, TS)]
pub struct NamedProject {
    pub name: String,
    pub project: AppProject,
}

pub fn built_in_apps() -> Vec<NamedProject> {
    let app = |(name, text): (&str, &str)| NamedProject {
        name: name.to_owned(),
        project: AppProject {
            files: [(AppProject::COMPOSE_FILES[0].to_owned(), text.to_owned())].into(),
            ..AppProject::default()
        },
    };
    APPS.map(app).into()
}
