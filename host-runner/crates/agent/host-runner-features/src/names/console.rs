//! The web console's name, which makes the load balancer its reverse proxy.

use std::net::IpAddr;

use api::{ApiError, DomainSettings, NameTarget, PoolRecord, WebConsoleProxy, WebConsoleSettings};
use serde_json::{Value, json};

use super::validation::invalid;
use crate::cluster::names::{CONSOLE_PROXY_ADDRESS, FIRST_USE_PREFIX, PoolDomain};
use crate::cluster::records::{RecordStore, WEB_CONSOLE_PROXY, WEB_CONSOLE_SETTINGS};

/// Returns the records that reserve a name for its kind of target, and that connect the console to it.
///
/// A browser keeps what a page has stored under its origin. An app's service worker would see the sessions of a console
/// that later had its name, and an app would find the session of a console that had its name before.
pub(super) fn claim(
    records: &RecordStore,
    domain: &PoolDomain,
    label: &str,
    target: NameTarget,
) -> Result<Vec<PoolRecord>, ApiError> {
    let host_name = domain.settings.host_name(label);
    let is_console = target == NameTarget::WebConsole;
    let settings: Option<WebConsoleSettings> = records.get(WEB_CONSOLE_SETTINGS);

    // The console may have had the name before the pool had a domain, behind another proxy or at its own port.
    let key = format!("{FIRST_USE_PREFIX}{host_name}");
    let is_consoles_now = settings
        .as_ref()
        .is_some_and(|settings| settings.domain.as_ref() == Some(&host_name));
    let was_console = records.get::<bool>(&key).or(is_consoles_now.then_some(true));
    if was_console.is_some_and(|was_console| was_console != is_console) {
        return Err(invalid(
            "reused",
            "the web console and an app must never have had the same name; choose another",
        ));
    }

    let mut changes = vec![records.edit(&key, json!(is_console))];
    if is_console {
        if domain.console_name().is_some_and(|current| current != label) {
            return Err(invalid(
                "console_published",
                "the web console already has a name; unpublish that first",
            ));
        }
        changes.extend(attach(records, settings, host_name, domain.settings.port)?);
    }
    Ok(changes)
}

fn attach(
    records: &RecordStore,
    settings: Option<WebConsoleSettings>,
    host_name: String,
    port: u16,
) -> Result<[PoolRecord; 2], ApiError> {
    let mut settings = settings.ok_or_else(|| invalid("console_disabled", "enable the web console first"))?;
    if !settings.hosts.is_empty() {
        return Err(invalid(
            "console_hosts",
            "the web console needs to run on all hosts for a name; change its hosts first",
        ));
    }
    if settings
        .domain
        .as_ref()
        .is_some_and(|domain| *domain != host_name)
    {
        return Err(invalid(
            "console_domain",
            "the web console has another domain, under which its passkeys work; remove that from its settings first",
        ));
    }
    if records
        .get(WEB_CONSOLE_PROXY)
        .is_some_and(|proxy| !is_own(&proxy))
    {
        return Err(invalid(
            "console_proxy",
            "the web console has another reverse proxy; remove that first",
        ));
    }

    settings.domain = Some(host_name);
    let proxy = WebConsoleProxy {
        port,
        addresses: vec![CONSOLE_PROXY_ADDRESS.into()],
    };
    Ok([
        records.edit(WEB_CONSOLE_SETTINGS, json!(settings)),
        records.edit(WEB_CONSOLE_PROXY, json!(proxy)),
    ])
}

/// The console keeps its domain, so that its passkeys work again when the name returns.
pub(super) fn detach(records: &RecordStore) -> Option<PoolRecord> {
    records
        .get(WEB_CONSOLE_PROXY)
        .filter(is_own)
        .map(|_| records.edit(WEB_CONSOLE_PROXY, Value::Null))
}

pub(super) fn check_domain_change(current: &PoolDomain, wanted: &DomainSettings) -> Result<(), ApiError> {
    match current.console_name() {
        Some(label) if current.settings.url(label) != wanted.url(label) => Err(invalid(
            "console_moves",
            "this would change the web console's address, and may void its passkeys; unpublish its name first",
        )),
        _ => Ok(()),
    }
}

fn is_own(proxy: &WebConsoleProxy) -> bool {
    proxy.addresses == [IpAddr::from(CONSOLE_PROXY_ADDRESS)]
}
