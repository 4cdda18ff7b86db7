//! The commands that change the app's own state: its settings, its list of hosts and its activity log.

use std::sync::Arc;

use api::client::RequestContext;
use uuid::Uuid;

use crate::app::App;
use crate::app::pools::FIRST_POOL;
use crate::cluster::{membership, shared_records};
use crate::contract::{ActivityPage, HostAddress, LoginChallenge, LoginCredentials, Settings};
use crate::dial::DialCredentials;
use crate::error::AppError;
use crate::hosts::{self, members, releases};
use crate::ssh::ssh_aliases;

/// Maximum number of entries in a page of the activity log.
const ACTIVITY_LIMIT_MAX: u32 = 200;

/// Range of the UI zoom level, in percent.
const ZOOM_PERCENT_MIN: u32 = 67;
const ZOOM_PERCENT_MAX: u32 = 300;
/// Range of the console font size. Smaller text is unreadable; larger text does not fit a line.
const CONSOLE_TEXT_PX_MIN: u32 = 8;
const CONSOLE_TEXT_PX_MAX: u32 = 32;

pub(super) async fn list_activity(
    app: &App,
    before: Option<u32>,
    limit: u32,
) -> Result<ActivityPage, AppError> {
    AppError::check_range("limit", limit, 1, ACTIVITY_LIMIT_MAX)?;
    Ok(app.history().activity(before, limit).await?)
}

pub(super) async fn reconnect(
    app: &Arc<App>,
    host: Uuid,
    credentials: LoginCredentials,
    accepted_agent: Option<Uuid>,
) -> Result<Option<LoginChallenge>, AppError> {
    hosts::validate_credentials(&credentials)?;
    let credentials = DialCredentials {
        accepted_agent,
        ..credentials.into()
    };
    app.hosts().reconnect(host, credentials).await
}

pub(super) async fn remove_host(app: &App, context: &RequestContext, host: Uuid) -> Result<(), AppError> {
    let existing = app.pool().read(|view| {
        view.host(host)
            .map(|host| (host.name.clone(), host.address == HostAddress::Local))
    });
    match existing {
        None => Err(AppError::UnknownHost { id: host }),
        Some((_, true)) => Err(AppError::CannotRemoveLocalHost),
        Some((name, false)) => {
            membership::check_images_stay(app, host).await?;
            if let Some(serving) = app.serving_host() {
                return members::remove(app, serving, context, host).await;
            }

            membership::mark_departed(app, host).await?;
            hosts::remove(app.hosts(), app.history(), host, &name).await
        }
    }
}

pub(super) async fn save_settings(app: &App, settings: Settings) -> Result<Settings, AppError> {
    let is_language_tag = |language: &String| {
        (2..=35).contains(&language.len())
            && language
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if settings
        .language
        .as_ref()
        .is_some_and(|language| !is_language_tag(language))
    {
        return Err(AppError::InvalidText {
            field: "language",
            rule: "must be a language tag such as zh-CN",
        });
    }
    if let Some(source) = &settings.source {
        releases::validate_source(source)?;
    }
    if let Some(percent) = settings.zoom_percent {
        AppError::check_range("zoom_percent", percent, ZOOM_PERCENT_MIN, ZOOM_PERCENT_MAX)?;
    }
    if let Some(size) = settings.console_text_px {
        AppError::check_range("console_text_px", size, CONSOLE_TEXT_PX_MIN, CONSOLE_TEXT_PX_MAX)?;
    }
    shared_records::share_settings(app, &settings).await?;
    // Each browser keeps the rest for itself.
    if app.serving_host().is_some() {
        return Ok(settings);
    }
    // All pools share the other settings, and the SSH aliases are those of the first.
    let app = &app.pools().get(FIRST_POOL)?;
    let previous = app.history().settings().await.unwrap_or_default();
    if settings.ssh_aliases != previous.ssh_aliases {
        ssh_aliases::set_enabled(app, settings.ssh_aliases).await?;
    }
    // What is stored here of the shared settings is only the default of a pool that has none.
    let stored = Settings {
        placement: previous.placement,
        import_servers: previous.import_servers,
        ..settings.clone()
    };
    app.history().set_settings(&stored).await?;
    Ok(settings)
}
