//! The template list: built-in, catalogue and user-defined templates for creating instances.

use api::{CatalogueImage, CloudInitSettings, DiskSpec, InstanceSpec, Mib, PortForwardSpec};
use catalogue::Catalogue;
use uuid::Uuid;

use crate::app::App;
use crate::contract::{InstanceRequest, Template};
use crate::error::AppError;
use crate::error_chain::error_chain;
use crate::pool::Pool;

/// Maximum number of user-defined templates; more than the UI shows at a glance.
const USER_TEMPLATES_MAX: u32 = 100;
const TITLE_CHARS_MAX: usize = 60;

/// Returns all templates in display order: the user's first, then the predefined ones.
pub(crate) async fn list(app: &App) -> Vec<Template> {
    let user_templates = app.history().templates().await.unwrap_or_else(|error| {
        tracing::warn!(
            error = error_chain(&error),
            "cannot read the user's templates; listing only the predefined ones"
        );
        Vec::new()
    });
    user_templates.into_iter().chain(predefined(app.pool())).collect()
}

/// Saves a request as a template, replacing any template with the same title.
pub(crate) async fn save(app: &App, title: &str, request: InstanceRequest) -> Result<Template, AppError> {
    let title = title.trim();
    if title.is_empty() || title.chars().count() > TITLE_CHARS_MAX || title.chars().any(char::is_control) {
        return Err(AppError::InvalidText {
            field: "title",
            rule: "must be 1 to 60 characters on one line",
        });
    }
    let user_templates = app.history().templates().await?;
    let existing = user_templates
        .iter()
        .find(|template| template.title.as_deref() == Some(title));
    if existing.is_none() {
        let count = u32::try_from(user_templates.len() + 1).unwrap_or(u32::MAX);
        AppError::check_range("templates", count, 1, USER_TEMPLATES_MAX)?;
    }
    let mut spec = request.spec;
    spec.name.clear();
    spec.clear_identity();
    // Drop the login, so that each instance gets the keys of the user who creates it.
    spec.first_boot = spec.first_boot.map(|cloud_init| CloudInitSettings {
        user_data: cloud_init.user_data,
        ..empty_cloud_init()
    });
    let template = Template {
        id: existing.map_or_else(
            || format!("own-{}", Uuid::now_v7()),
            |existing| existing.id.clone(),
        ),
        title: Some(title.to_owned()),
        name_prefix: request.name_prefix,
        spec,
        catalogue: None,
        image_origin: None,
    };
    app.history().save_template(&template).await?;
    Ok(template)
}

/// Returns the built-in templates, which need no download, then those for the default catalogue and for
/// images that the pool's hosts add to it.
#[doc(hidden)]
pub fn predefined(pool: &Pool) -> Vec<Template> {
    let default_images = Catalogue::default().to_api();
    let extra_images: Vec<CatalogueImage> =
        pool.read(|view| view.extra_catalogue_images().cloned().collect());
    let is_new = |image: &CatalogueImage| {
        default_images
            .iter()
            .all(|default_image| default_image.name != image.name)
    };
    let extra_images: Vec<_> = extra_images.into_iter().filter(is_new).collect();
    let tiny = [
        tiny_linux("tiny-linux", "tiny", 1, Mib(128), Mib(256)),
        tiny_linux("tiny-linux-large", "tiny-1g", 2, Mib(1024), Mib(1024)),
    ];
    tiny.into_iter()
        .chain(
            default_images
                .into_iter()
                .chain(extra_images)
                .map(catalogue_template),
        )
        .collect()
}

/// Returns a Tiny Linux template. The guest serves its name on port 80 and has a disk, so that files survive
/// a restart.
fn tiny_linux(id: &str, name_prefix: &str, vcpus: u32, memory_mib: Mib, disk_mib: Mib) -> Template {
    Template {
        id: id.to_owned(),
        title: None,
        name_prefix: name_prefix.to_owned(),
        spec: InstanceSpec {
            disks: vec![DiskSpec::new(disk_mib)],
            ports: vec![port_forward(80)],
            ..InstanceSpec::new("", "tiny-linux", vcpus, memory_mib)
        },
        catalogue: None,
        image_origin: None,
    }
}

/// Returns a template for a full operating system with SSH login.
fn catalogue_template(image: CatalogueImage) -> Template {
    let distribution = image.name.split('-').next().unwrap_or_default();
    Template {
        id: image.name.clone(),
        title: None,
        name_prefix: distribution.to_owned(),
        spec: InstanceSpec {
            disks: vec![DiskSpec::new(image.disk_mib)],
            ports: vec![port_forward(22)],
            first_boot: Some(empty_cloud_init()),
            ..InstanceSpec::new("", &image.name, 1, image.memory_mib)
        },
        catalogue: Some(image),
        image_origin: None,
    }
}

/// Returns cloud-init settings without a user, so that the default login is filled in at creation.
fn empty_cloud_init() -> CloudInitSettings {
    CloudInitSettings {
        user: String::new(),
        ssh_keys: Vec::new(),
        time_zone: None,
        user_data: None,
    }
}

fn port_forward(guest_port: u16) -> PortForwardSpec {
    PortForwardSpec {
        guest: guest_port,
        host: None,
        open: false,
        public: false,
    }
}
