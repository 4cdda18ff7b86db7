//! Builds the planner's input from the pool view, and exports it as an inventory file for offline planning.

use std::path::PathBuf;

use planner::inventory::Inventory;
use planner::placement::Policy;

use crate::app::App;
use crate::clock;
use crate::cluster::shared_records;
use crate::contract::{SavedFile, TextFile};
use crate::error::AppError;
use crate::pool::HistoryDepth;

/// Returns the pool's current inventory, the input to every placement decision and the content of an export.
pub(crate) fn current_inventory(app: &App, history_span: HistoryDepth) -> Inventory {
    let now = clock::now();
    app.pool().read(|view| view.inventory(now, history_span))
}

/// Builds the planner's model of the pool from an inventory.
pub(crate) fn planner_pool(inventory: &Inventory) -> Result<planner::Pool, AppError> {
    Ok(planner::Pool::new(inventory, inventory.taken_at_s)?)
}

/// Returns the inventory as a timestamped file, for use with `millpondctl plan`.
pub(crate) fn inventory_file(app: &App) -> Result<TextFile, AppError> {
    let inventory = current_inventory(app, HistoryDepth::Full);
    let taken_at = clock::now().0.strftime("%Y-%m-%d-%H%M%S");
    Ok(TextFile {
        name: format!("millpond-inventory-{taken_at}.json"),
        text: serde_json::to_string_pretty(&inventory)?,
    })
}

/// Writes that file to the export directory.
pub(crate) async fn save_inventory(app: &App) -> Result<SavedFile, AppError> {
    let TextFile { name, text } = inventory_file(app)?;
    let path = export_dir(app).join(name);
    tokio::fs::write(&path, text)
        .await
        .map_err(|err| AppError::file("write", &path, err))?;
    Ok(SavedFile {
        path: path.display().to_string(),
    })
}

/// Returns the user's Downloads directory if it exists, or else the app's data directory.
pub(crate) fn export_dir(app: &App) -> PathBuf {
    let downloads = std::env::home_dir().map(|home| home.join("Downloads"));
    downloads
        .filter(|dir| dir.is_dir())
        .unwrap_or_else(|| app.data_dir().to_owned())
}

/// Returns the placement policy from the user's settings.
pub(crate) async fn placement_policy(app: &App) -> Result<Policy, AppError> {
    Ok(shared_records::settings(app).await?.placement.into())
}
