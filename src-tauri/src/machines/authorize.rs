//! Puts the person's key on a machine that has let them in by a password, as `ssh-copy-id` does: the app keeps no password once it is closed.

use std::time::Duration;

use api::client::ssh::{self, SshError};
use uuid::Uuid;

use super::{Answers, LinkError, Machines, Way};
use crate::error::AppError;

/// How long a login that is under way may take, and how long the machine may be without a word.
const WITHIN: Duration = Duration::from_secs(10);

/// Adds the line of its input to `authorized_keys`, once, and on a line of its own. `sshd` takes neither a file that others may write nor, with `SELinux`,
/// one without its label. One line, as the login's shell may be `csh`.
const COMMAND: &str = "exec sh -c 'umask 077; read -r key && cd && mkdir -p .ssh && keys=.ssh/authorized_keys && touch $keys && \
    { grep -qxF -e \"$key\" $keys || { { [ -z \"$(tail -c 1 $keys)\" ] || echo; printf \"%s\\n\" \"$key\"; } >> $keys; }; } && \
    { restorecon -F .ssh $keys 2> /dev/null || true; }'";

/// Has a machine take the person's first key from now on, which is made where there is none, and tries whether it does.
///
/// # Errors
/// The machine is not connected; `KeyNotKept` where its file cannot be written; `KeyNotEnough` where it wants more than the key all the same.
pub(crate) async fn authorize_key(machines: &Machines, id: Uuid) -> Result<(), AppError> {
    machines.client_within(id, WITHIN).await?;
    let Way { ssh: shell, own, .. } = machines.way(id)?;
    let home = own.home.as_ref().ok_or(AppError::NoHome)?;
    let keys = ssh::public_keys(home, &own).await?;
    let line: String = keys.iter().take(1).flat_map(|key| [key.as_str(), "\n"]).collect();
    let end = shell.run(COMMAND, line.into(), WITHIN, &mut |_| {}).await;
    let end = end.map_err(LinkError::from)?;
    if end.status != Some(0) {
        return Err(AppError::KeyNotKept { said: end.complaint });
    }
    let address = machines.address(id)?;
    match machines.shared.dial.dial(&address, &Answers::default()).await {
        // A passphrase is asked for only where the machine would take the key.
        Ok(_) | Err(LinkError::Ssh(SshError::PassphraseNeeded { .. })) => Ok(()),
        Err(LinkError::Ssh(err @ SshError::AuthenticationFailed { .. })) => Err(AppError::KeyNotEnough(err)),
        Err(other) => Err(other.into()),
    }
}
