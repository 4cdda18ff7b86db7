//! NFS and SMB shares that the agent mounts itself.
//!
//! The mount programs and the kernel split their options at commas, and `mount.cifs` copies the share and the
//! user into them unescaped. Every field is therefore limited to characters without a special meaning.

mod error;
mod mount;

use std::fmt;

use api::{ApiError, ErrorCode, MountShare, ShareProtocol};
use serde::{Deserialize, Serialize};

pub use self::error::{MountError, MountFailure};
pub use self::mount::{MountPoint, install_client};
use crate::storage::host_name;

const NFS_VERSIONS: &[&str] = &["3", "4", "4.0", "4.1", "4.2"];
const SMB_VERSIONS: &[&str] = &["2.1", "3", "3.0", "3.1.1"];
const FIELD_BYTES_MAX: usize = 255;

/// A field of a request to mount a share is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the {field} is invalid; {remedy}")]
pub struct InvalidShare {
    field: &'static str,
    remedy: &'static str,
}

impl InvalidShare {
    fn new(field: &'static str, remedy: &'static str) -> Self {
        Self { field, remedy }
    }

    /// Converts this to an API error.
    pub fn to_api(self) -> ApiError {
        ApiError::new(ErrorCode::MalformedRequest, self.to_string())
            .with("field", self.field)
            .with("why", format!("share_{}", self.field))
    }
}

/// The validated location of a network share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub protocol: ShareProtocol,
    server: String,
    /// The export or share, without leading and trailing slashes.
    path: String,
    version: Option<String>,
    /// Whether the share is mounted with a credentials file, rather than as a guest.
    has_credentials: bool,
}

impl Share {
    /// Validates a request. Also returns the credentials, if the share needs any.
    pub fn from_request(request: &MountShare) -> Result<(Self, Option<Credentials>), InvalidShare> {
        let server = host_name::parse(request.server.trim()).ok_or(InvalidShare::new(
            "server",
            "enter only its host name or IP address",
        ))?;
        let (versions, version_remedy) = match request.protocol {
            ShareProtocol::Nfs => (NFS_VERSIONS, "use 3, 4, 4.0, 4.1 or 4.2"),
            ShareProtocol::Smb => (SMB_VERSIONS, "use 2.1, 3, 3.0 or 3.1.1"),
        };
        let version = non_blank(request.version.as_deref());
        if version.is_some_and(|version| !versions.contains(&version)) {
            return Err(InvalidShare::new("version", version_remedy));
        }
        let credentials = Credentials::from_request(request)?;
        let share = Self {
            protocol: request.protocol,
            server,
            path: parse_path(request)?,
            version: version.map(str::to_owned),
            has_credentials: credentials.is_some(),
        };
        Ok((share, credentials))
    }

    /// The inverse of [`from_request`](Self::from_request). `read_credentials` returns the credentials file.
    pub(crate) fn to_request<E>(
        &self,
        name: Option<String>,
        read_credentials: impl FnOnce() -> Result<String, E>,
    ) -> Result<MountShare, E> {
        let credentials = self.has_credentials.then(read_credentials).transpose()?;
        let field = |prefix: &str| {
            credentials
                .as_ref()?
                .lines()
                .find_map(|line| line.strip_prefix(prefix))
        };

        Ok(MountShare {
            name,
            protocol: self.protocol,
            server: self.server.clone(),
            share: match self.protocol {
                ShareProtocol::Nfs => format!("/{}", self.path),
                ShareProtocol::Smb => self.path.clone(),
            },
            version: self.version.clone(),
            user: field("username=").map(|user| match field("domain=") {
                Some(domain) => format!("{domain}\\{user}"),
                None => user.to_owned(),
            }),
            password: field("password=").map(str::to_owned),
        })
    }

    /// Returns the server's host name or address.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Returns the share as the mount programs name it.
    pub fn source(&self) -> String {
        match self.protocol {
            ShareProtocol::Nfs => format!("{}:/{}", host_name::bracketed(&self.server), self.path),
            ShareProtocol::Smb => format!("//{}/{}", self.server, self.path),
        }
    }

    /// Returns the last component of the share's path, or the server for the root of an NFS server.
    pub fn default_name(&self) -> &str {
        let last = self.path.rsplit('/').find(|component| !component.is_empty());
        last.unwrap_or(&self.server)
    }
}

/// The login for an SMB share, in the format of a credentials file for `mount.cifs`.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials(String);

impl Credentials {
    fn from_request(request: &MountShare) -> Result<Option<Self>, InvalidShare> {
        let password = request.password.as_deref().unwrap_or_default();
        let login = match (non_blank(request.user.as_deref()), request.protocol) {
            (None, _) if password.is_empty() => return Ok(None),
            (_, ShareProtocol::Nfs) => {
                return Err(InvalidShare::new("user", "NFS takes no user or password"));
            }
            (login, ShareProtocol::Smb) => login.unwrap_or_default(),
        };
        let (domain, user) = login.split_once('\\').unwrap_or(("", login));
        if user.is_empty() || !is_plain(user, " ._-@$") || !is_plain(domain, "._-") {
            return Err(InvalidShare::new("user", "enter it as USER or DOMAIN\\USER"));
        }
        // `mount.cifs` does escape the commas in a password.
        if password.len() > FIELD_BYTES_MAX || password.contains(char::is_control) {
            return Err(InvalidShare::new("password", "use one line of at most 255 bytes"));
        }
        let domain = if domain.is_empty() {
            String::new()
        } else {
            format!("domain={domain}\n")
        };
        Ok(Some(Self(format!(
            "username={user}\npassword={password}\n{domain}"
        ))))
    }

    /// Returns the contents of the credentials file.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Credentials(..)")
    }
}

fn parse_path(request: &MountShare) -> Result<String, InvalidShare> {
    let given = request.share.trim().replace('\\', "/");
    let path = given.trim_matches('/');
    let (is_complete, remedy) = match request.protocol {
        ShareProtocol::Nfs => (
            !given.is_empty(),
            "enter the exported path, such as /srv/vms, without the server",
        ),
        ShareProtocol::Smb => (
            !path.is_empty() && !given.starts_with("//"),
            "enter its name, such as vms, without the server",
        ),
    };
    if !is_complete || !is_plain(path, " /._-+@$()") || path.split('/').any(|component| component == "..") {
        return Err(InvalidShare::new("share", remedy));
    }
    Ok(path.to_owned())
}

fn is_plain(text: &str, punctuation: &str) -> bool {
    text.len() <= FIELD_BYTES_MAX
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || punctuation.contains(c))
}

fn non_blank(text: Option<&str>) -> Option<&str> {
    text.map(str::trim).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(protocol: ShareProtocol, server: &str, share: &str) -> MountShare {
        MountShare {
            name: None,
            protocol,
            server: server.to_owned(),
            share: share.to_owned(),
            version: None,
            user: None,
            password: None,
        }
    }

    #[test]
    fn source_and_default_name_are_normalized() {
        for (protocol, server, path, source, name) in [
            (
                ShareProtocol::Nfs,
                " NAS.lan ",
                "/srv/vms/",
                "nas.lan:/srv/vms",
                "vms",
            ),
            (ShareProtocol::Nfs, "nas", "/", "nas:/", "nas"),
            (ShareProtocol::Nfs, "fd00::1", "vms", "[fd00::1]:/vms", "vms"),
            (
                ShareProtocol::Smb,
                "[fd00::1]",
                "\\VM disks$\\pool",
                "//fd00::1/VM disks$/pool",
                "pool",
            ),
        ] {
            let (share, _) = Share::from_request(&request(protocol, server, path)).unwrap();
            assert_eq!((share.source().as_str(), share.default_name()), (source, name));
        }
    }

    #[test]
    fn no_field_can_become_a_mount_option() {
        let smb = || request(ShareProtocol::Smb, "nas", "vms");
        let text = |text: &str| Some(text.to_owned());
        for (request, field) in [
            (request(ShareProtocol::Nfs, "-osoft", "/vms"), "server"),
            (request(ShareProtocol::Smb, "nas,soft", "vms"), "server"),
            (request(ShareProtocol::Smb, "nas", "vms,soft"), "share"),
            (request(ShareProtocol::Smb, "nas", "\\\\nas\\vms"), "share"),
            (request(ShareProtocol::Nfs, "nas", "nas:/vms"), "share"),
            (request(ShareProtocol::Nfs, "nas", "/vms/../etc"), "share"),
            (request(ShareProtocol::Nfs, "nas", ""), "share"),
            (
                MountShare {
                    version: text("3,soft"),
                    ..smb()
                },
                "version",
            ),
            (
                MountShare {
                    user: text("ada,soft"),
                    ..smb()
                },
                "user",
            ),
            (
                MountShare {
                    user: text("a,soft\\ada"),
                    ..smb()
                },
                "user",
            ),
            (
                MountShare {
                    password: text("secret"),
                    ..smb()
                },
                "user",
            ),
            (
                MountShare {
                    user: text("ada"),
                    password: text("a\nusername=b"),
                    ..smb()
                },
                "password",
            ),
        ] {
            assert_eq!(
                Share::from_request(&request).unwrap_err().field,
                field,
                "{request:?}"
            );
        }
    }

    #[test]
    fn credentials_keep_the_password_verbatim() {
        let request = MountShare {
            user: Some("OFFICE\\ada".to_owned()),
            password: Some(" a,b=c ".to_owned()),
            ..request(ShareProtocol::Smb, "nas", "vms")
        };
        let credentials = Share::from_request(&request).unwrap().1.unwrap();
        assert_eq!(
            credentials.expose(),
            "username=ada\npassword= a,b=c \ndomain=OFFICE\n"
        );
    }
}
