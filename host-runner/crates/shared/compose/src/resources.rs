//! Reads and checks an app's resources: the locations of its paths, and its devices.

use api::{ApiError, AppResources, ErrorCode, PathLocation};

use crate::paths::{Place, guest_path};

/// The resources are part of the instance's manifest, like the project.
const RESOURCES_BYTES_MAX: usize = 16 * 1024;

/// Parses `nfs://SERVER/EXPORT`, `smb://[USER@]SERVER/SHARE` or `folder://NAME`, each optionally followed by a directory.
/// A share can end in `?OPTIONS`. The notations of `mount` and of Windows work too. The result has no password.
pub fn parse_location(text: &str) -> Result<PathLocation, String> {
    let text = text.trim();
    let (text, options) = text.split_once('?').unwrap_or((text, ""));
    let options = options.replace('&', ",");

    let url = match text.split_once(":/") {
        _ if text.starts_with(r"\\") => format!("smb:{}", text.replace('\\', "/")),
        _ if text.starts_with("//") => format!("smb:{text}"),
        Some((server, export)) if !export.starts_with('/') => format!("nfs://{server}/{export}"),
        _ => text.to_owned(),
    };
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (user, server) = authority.rsplit_once('@').unwrap_or(("", authority));

    let server = server.to_owned();
    let path = path.trim_matches('/').to_owned();
    let location = match scheme.to_ascii_lowercase().as_str() {
        _ if user.contains(':') => return Err("leave the password out of the address".to_owned()),
        "smb" | "cifs" => PathLocation::Smb {
            server,
            path,
            user: user.to_owned(),
            password: String::new(),
            options,
        },
        "nfs" if user.is_empty() => PathLocation::Nfs {
            server,
            path,
            options,
        },
        "folder" if user.is_empty() && options.is_empty() => {
            PathLocation::SharedFolder { name: server, path }
        }
        _ => return Err("expected nfs://SERVER/EXPORT, smb://USER@SERVER/SHARE or folder://NAME".to_owned()),
    };

    check_location(&location)?;
    Ok(location)
}

/// Checks that a guest can be told to provide the resources.
pub fn validate_resources(resources: &AppResources) -> Result<(), ApiError> {
    let invalid = |path: &str, cause: &str| {
        let message = format!("cannot use {path:?}: {cause}");
        ApiError::new(ErrorCode::MalformedRequest, message).with("path", path)
    };

    if serde_json::to_vec(resources).is_ok_and(|json| json.len() > RESOURCES_BYTES_MAX) {
        let message = format!(
            "the app's paths and devices exceed {} KiB",
            RESOURCES_BYTES_MAX / 1024
        );
        return Err(ApiError::new(ErrorCode::MalformedRequest, message));
    }

    for (path, location) in &resources.paths {
        let is_free = matches!(Place::of(path), Place::Data)
            || matches!(Place::of(path), Place::Project(inner) if !inner.is_empty());
        if !is_normal(path) || !is_free {
            return Err(invalid(
                path,
                "expected an absolute path that the guest's system does not use",
            ));
        }
        check_location(location).map_err(|cause| invalid(path, cause))?;
    }

    for (path, request) in &resources.devices {
        let is_hex_pair = |model: &String| model.chars().all(|next| next.is_ascii_hexdigit() || next == ':');
        if !is_normal(path) || !request.model.as_ref().is_none_or(is_hex_pair) {
            return Err(invalid(
                path,
                "expected an absolute path, and a model such as 1a86:55d4",
            ));
        }
    }
    Ok(())
}

fn is_normal(path: &str) -> bool {
    guest_path("", path).as_deref() == Some(path)
}

fn check_location(location: &PathLocation) -> Result<(), &'static str> {
    let (name, path, options) = match location {
        PathLocation::Nfs {
            server,
            path,
            options,
        }
        | PathLocation::Smb {
            server,
            path,
            options,
            ..
        } => (server, path, options.as_str()),
        PathLocation::SharedFolder { name, path } => (name, path, ""),
    };
    let consists_of = |text: &str, others: &str| {
        text.chars()
            .all(|next| next.is_ascii_alphanumeric() || others.contains(next))
    };

    if name.is_empty() || name.starts_with('-') || !consists_of(name, ".-_:[]") {
        return Err("expected the name or address of a server, or the name of a folder");
    }
    if path.contains(char::is_control) || path.split('/').any(|name| name == "..") {
        return Err("the directory contains `..` or a control character");
    }
    if !consists_of(options, "=,.-_:") {
        return Err("expected options such as vers=3,ro");
    }

    if let PathLocation::Smb { user, password, .. } = location {
        if path.trim_matches('/').is_empty() {
            return Err("the share's name is missing");
        }
        if user.contains(char::is_control) || password.contains(char::is_control) {
            return Err("the user name or the password contains a control character");
        }
    }
    Ok(())
}
