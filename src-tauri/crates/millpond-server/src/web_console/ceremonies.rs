//! What the server remembers between the two halves of an exchange with an authenticator or an identity provider.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_backend::contract::Challenge;
use openidconnect::{CsrfToken, Nonce, PkceCodeVerifier};
use serde::Serialize;
use uuid::Uuid;
use webauthn_rs::prelude::{DiscoverableAuthentication, PasskeyRegistration};

use crate::connections::Peer;
use crate::secret;

const LIFETIME: Duration = Duration::from_secs(10 * 60);
/// A further one replaces the oldest of the client that has the most.
const CEREMONIES_MAX: usize = 1024;

pub(super) struct AuthorizationState {
    pub(super) state: CsrfToken,
    pub(super) nonce: Nonce,
    pub(super) verifier: PkceCodeVerifier,
}

pub(super) enum Ceremony {
    Registration { user: Uuid, state: PasskeyRegistration },
    Passkey(DiscoverableAuthentication),
    Oidc(AuthorizationState),
}

struct Entry {
    digest: String,
    peer: Peer,
    began: Instant,
    ceremony: Ceremony,
}

/// Oldest first.
#[derive(Default)]
pub(super) struct Ceremonies(Mutex<VecDeque<Entry>>);

impl Ceremonies {
    pub(super) fn begin(&self, peer: Peer, ceremony: Ceremony, request: &impl Serialize) -> Challenge {
        let mut entries = self.lock();
        if entries.len() >= CEREMONIES_MAX {
            let mut counts = HashMap::<Peer, usize>::new();
            entries
                .iter()
                .for_each(|entry| *counts.entry(entry.peer).or_default() += 1);
            let most = counts.values().max();
            let oldest = entries.iter().position(|entry| counts.get(&entry.peer) == most);
            entries.remove(oldest.unwrap_or(0));
        }
        let name = secret::generate();
        entries.push_back(Entry {
            digest: secret::digest(&name),
            peer,
            began: Instant::now(),
            ceremony,
        });
        Challenge {
            ceremony: name,
            request: serde_json::json!(request),
        }
    }

    pub(super) fn take(&self, name: &str) -> Option<Ceremony> {
        let (mut entries, digest) = (self.lock(), secret::digest(name));
        let index = entries.iter().position(|entry| entry.digest == digest)?;
        entries.remove(index).map(|entry| entry.ceremony)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Entry>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| entry.began.elapsed() < LIFETIME);
        entries
    }
}
