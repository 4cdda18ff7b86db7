//! `receive`: the destination's end of a move between pools. It runs over SSH, as the user whom the source host
//! logs in as.
//!
//! The move's key is in that user's `authorized_keys` with this command as its forced command, so the source host
//! gets no shell, no forwarding, and of the agent only its own arrival.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use api::client::{Client, ClientError, LocalConnector, RequestContext};
use api::shell_quote;
use api::{ApiError, ErrorCode};
use rustix::fs::{FlockOperation, flock};
use ssh_client::START_MARKER;
use uuid::Uuid;

use super::client::RequestError;
use super::{CommandError, connect, print};
use crate::args::{CommonArgs, ReceiveArgs};
use crate::sys::fs::{create_private_dir, file_error, write_atomic};

const PUBLIC_KEY_BYTES_MAX: u64 = 4096;

pub async fn run(common: &CommonArgs, args: ReceiveArgs) -> Result<ExitCode, CommandError> {
    let socket = connect::find_socket(common).await?;
    let client = Client::new(Arc::new(LocalConnector {
        socket: socket.clone(),
    }));
    let mut new_entry = None;
    if args.authorize {
        let mut public_key = String::new();
        let read = io::stdin()
            .take(PUBLIC_KEY_BYTES_MAX)
            .read_to_string(&mut public_key);
        read.map_err(file_error("read", Path::new("stdin")))?;
        let entry = restricted_entry(
            &std::env::current_exe()?,
            &socket,
            args.arrival,
            public_key.trim(),
        );
        new_entry = Some((
            args.arrival,
            entry.ok_or_else(|| failure("stdin is not one public key"))?,
        ));
    } else if !args.revoke {
        let stream = client
            .connect_to_arrival(&RequestContext::generate(), args.arrival)
            .await;
        let (from_agent, to_agent) = tokio::io::split(stream.map_err(agent_error)?);
        print(START_MARKER)?;
        // However the connection has ended, it may have been the last one.
        if let Err(error) = connect::proxy_stdio(from_agent, to_agent).await {
            tracing::debug!(%error, "the connection of an arrival has failed");
        }
    }
    Box::pin(update_authorized_keys(&client, new_entry)).await?;
    Ok(ExitCode::SUCCESS)
}

fn failure(message: &str) -> RequestError {
    RequestError::Failed(ApiError::new(ErrorCode::CopyFailed, message))
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the signature of a `map_err` adapter"
)]
fn agent_error(error: ClientError) -> RequestError {
    RequestError::Failed(error.to_api())
}

/// Removes the keys that this host's agent no longer needs, and adds `new_entry`.
async fn update_authorized_keys(
    client: &Client,
    new_entry: Option<(Uuid, String)>,
) -> Result<(), CommandError> {
    let home = std::env::home_dir().ok_or_else(|| failure("the user has no home directory"))?;
    let dir = home.join(".ssh");
    create_private_dir(&dir)?;
    // Held from before the agent is asked, so that an outdated list cannot remove a key that was just added.
    let lock = File::open(&dir).map_err(file_error("open", &dir))?;
    if let Err(error) = flock(&lock, FlockOperation::LockExclusive) {
        tracing::debug!(%error, "cannot lock the directory, as on NFS");
    }
    let context = RequestContext::generate();
    // One user may have several agents.
    let host = client.host(&context).await.map_err(agent_error)?.id;
    let tag = |arrival: Uuid| format!("{}{arrival}", tag_prefix(host));
    let arrivals = client.arrivals(&context).await.map_err(agent_error)?;
    let needed: Vec<String> = arrivals.iter().map(|arrival| tag(arrival.id)).collect();
    let path = dir.join("authorized_keys");
    // The file may be a link into a repository of configuration files.
    let path: PathBuf = path.canonicalize().unwrap_or(path);
    let before = match std::fs::read(&path) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(file_error("read", &path))?,
    };
    let mut after = without_ended_moves(&before, host, &needed);
    if let Some((arrival, entry)) = new_entry {
        if after.last().is_some_and(|last| *last != b'\n') {
            after.push(b'\n');
        }
        after.extend(format!("{entry} {}\n", tag(arrival)).bytes());
    }
    if after != before {
        write_atomic(&path, &after)?;
    }
    Ok(())
}

/// Returns the start of the comment that marks the key of a move to `host`. The arrival's ID follows.
fn tag_prefix(host: Uuid) -> String {
    format!("millpond-move:{host}:")
}

/// Returns an `authorized_keys` entry without its comment, or `None` unless `public_key` is a key and nothing else.
fn restricted_entry(program: &Path, socket: &Path, arrival: Uuid, public_key: &str) -> Option<String> {
    let is_plain = |word: &str| {
        word.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/=-".contains(&byte))
    };
    let (key_type, key) = public_key.split_once(' ')?;
    let (program, socket) = (shell_quote(program.to_str()?), shell_quote(socket.to_str()?));
    let command = format!("exec {program} receive {arrival} --socket {socket}").replace('"', "\\\"");
    (is_plain(key_type) && is_plain(key) && !command.contains(char::is_control))
        .then(|| format!("restrict,command=\"{command}\" {key_type} {key}"))
}

/// Returns the content of `authorized_keys` without the keys of moves to `host` that are not `needed`. Every other
/// byte is kept.
fn without_ended_moves(content: &[u8], host: Uuid, needed: &[String]) -> Vec<u8> {
    let prefix = tag_prefix(host);
    let has_ended = |line: &[u8]| {
        let line = String::from_utf8_lossy(line);
        let comment = line.split_whitespace().next_back().unwrap_or_default();
        comment.starts_with(&prefix) && !needed.iter().any(|tag| tag == comment)
    };
    let lines = content.split_inclusive(|byte| *byte == b'\n');
    lines.filter(|line| !has_ended(line)).flatten().copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_forces_the_command_and_takes_only_a_key() {
        let entry = |key| restricted_entry(Path::new("/bin/hr"), Path::new("/run/a \"b\""), Uuid::nil(), key);
        let expected = format!(
            r#"restrict,command="exec '/bin/hr' receive {} --socket '/run/a \"b\"'" ssh-ed25519 AAAA+/="#,
            Uuid::nil()
        );
        assert_eq!(entry("ssh-ed25519 AAAA+/="), Some(expected));
        for key in [
            "",
            "AAAA",
            "ssh-ed25519 AAAA\nssh-ed25519 BBBB",
            "ssh-ed25519 AAAA comment",
        ] {
            assert_eq!(entry(key), None, "{key:?}");
        }
    }

    #[test]
    fn only_this_agents_ended_moves_are_removed() {
        let (own, other) = (tag_prefix(Uuid::from_u128(1)), tag_prefix(Uuid::from_u128(2)));
        let ended = format!("key {own}ended\n");
        let kept = [
            b"key Ad\xe1\r\n\n".as_slice(),
            format!("key {own}open\nkey {other}ended\n# end").as_bytes(),
        ]
        .concat();
        let content = [ended.as_bytes(), &kept].concat();
        assert_eq!(
            without_ended_moves(&content, Uuid::from_u128(1), &[format!("{own}open")]),
            kept
        );
    }
}
