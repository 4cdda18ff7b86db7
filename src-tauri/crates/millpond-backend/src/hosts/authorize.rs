//! Installs the user's SSH key on a host after a password login, like `ssh-copy-id`. This avoids a password
//! prompt on every start, since the app does not store passwords.

use std::time::Duration;

use ssh_client::SshError;
use uuid::Uuid;

use crate::dial::{ConnectionError, DialCredentials, SshAccess};
use crate::error::AppError;
use crate::sessions::HostSessions;

/// Timeout for a login in progress, and idle timeout for the command.
const AUTHORIZE_TIMEOUT: Duration = Duration::from_secs(10);

/// Appends the key on stdin to `authorized_keys`, on its own line, unless it is already present. `sshd`
/// ignores the file if others can write to it or if it lacks its `SELinux` label. The command is a single
/// line because the login shell may be `csh`.
const APPEND_KEY_COMMAND: &str = "exec sh -c 'umask 077; read -r key && cd && mkdir -p .ssh && keys=.ssh/authorized_keys && touch $keys && \
    { grep -qxF -e \"$key\" $keys || { { [ -z \"$(tail -c 1 $keys)\" ] || echo; printf \"%s\\n\" \"$key\"; } >> $keys; }; } && \
    { restorecon -F .ssh $keys 2> /dev/null || true; }'";

/// Authorizes the user's first SSH key on a host, generating one if necessary, and verifies that it works.
///
/// # Errors
/// Fails if the host is not connected, with `KeyInstallFailed` if `authorized_keys` cannot be written, and
/// with `KeyLoginFailed` if the key alone is still not enough to log in.
pub(crate) async fn authorize_key(hosts: &HostSessions, id: Uuid) -> Result<(), AppError> {
    hosts.client_within(id, AUTHORIZE_TIMEOUT).await?;
    let SshAccess {
        ssh: session,
        options,
        ..
    } = hosts.ssh_access(id)?;
    let home = options.home.as_ref().ok_or(AppError::NoHomeDir)?;
    let keys = ssh_client::public_keys(home, &options).await?;
    let line: String = keys.iter().take(1).flat_map(|key| [key.as_str(), "\n"]).collect();
    let outcome = session
        .run(APPEND_KEY_COMMAND, line.into(), AUTHORIZE_TIMEOUT, &mut |_| {})
        .await;
    let outcome = outcome.map_err(ConnectionError::from)?;
    if outcome.status != Some(0) {
        return Err(AppError::KeyInstallFailed {
            reason: outcome.complaint,
        });
    }
    let address = hosts.address(id)?;
    match hosts
        .shared
        .dialer
        .dial(&address, &DialCredentials::default())
        .await
    {
        // A passphrase is requested only if the host would accept the key.
        Ok(_) | Err(ConnectionError::Ssh(SshError::PassphraseNeeded { .. })) => Ok(()),
        Err(ConnectionError::Ssh(err @ SshError::AuthenticationFailed { .. })) => {
            Err(AppError::KeyLoginFailed(err))
        }
        Err(other) => Err(other.into()),
    }
}
