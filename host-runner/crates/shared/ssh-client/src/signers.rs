//! Signers for public key authentication.

use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::{AgentClient, AgentStream};
use russh::keys::signature::Signer as _;
use russh::keys::ssh_encoding::Encode as _;
use russh::keys::{HashAlg, PrivateKey};
use russh::{AgentAuthError, Signer};

pub(super) type SshAgent = AgentClient<Box<dyn AgentStream + Send + Unpin>>;

/// A signer that never signs, for probing whether the server would accept a key.
pub(super) struct ProbeSigner;

/// Why [`ProbeSigner`] did not sign.
#[derive(Debug)]
pub(super) enum ProbeOutcome {
    /// The server requested a signature, so it would accept the key.
    KeyAccepted,
    /// The connection has closed.
    Closed,
}

impl From<russh::SendError> for ProbeOutcome {
    fn from(_: russh::SendError) -> Self {
        Self::Closed
    }
}

impl Signer for ProbeSigner {
    type Error = ProbeOutcome;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        _: Option<HashAlg>,
        _: Vec<u8>,
    ) -> Result<Vec<u8>, ProbeOutcome> {
        Err(ProbeOutcome::KeyAccepted)
    }
}

/// Signs for a certificate with the certified key, which ssh-agent may list as a separate identity.
pub(super) enum CertificateSigner<'a> {
    SshAgent(&'a mut SshAgent, &'a AgentIdentity),
    File(&'a PrivateKey),
}

impl Signer for CertificateSigner<'_> {
    type Error = AgentAuthError;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        hash: Option<HashAlg>,
        mut to_sign: Vec<u8>,
    ) -> Result<Vec<u8>, AgentAuthError> {
        match self {
            Self::SshAgent(agent, identity) => Ok(agent.sign_request(identity, hash, to_sign).await?),
            Self::File(key) => {
                let signature = key
                    .try_sign(&to_sign)
                    .map_err(|err| russh::keys::Error::from(russh::keys::ssh_key::Error::from(err)))?;
                signature
                    .encode_prefixed(&mut to_sign)
                    .map_err(|err| russh::keys::Error::from(russh::keys::ssh_key::Error::from(err)))?;
                Ok(to_sign)
            }
        }
    }
}
