//! Authenticates both ends of a TLS connection with the words, by SPAKE2.
//!
//! ```text
//! pool → PC    SPAKE2 message
//! PC → pool    0, if it takes no guess now; or 1, its SPAKE2 message, and its confirmation
//! pool → PC    its confirmation
//! ```
//!
//! The key depends on the connection's TLS exporter (RFC 9266), so someone who relays between two connections fails on
//! both. Whoever lacks the words learns from a handshake only whether one guess was right.

use std::io;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;
use spake2::{Ed25519Group, Identity, Password, Spake2};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::{PairingError, Words};

const MESSAGE_BYTES: usize = 33;
const CONFIRMATION_BYTES: usize = 32;
const REFUSED: u8 = 0;
const ACCEPTED: u8 = 1;
const POOL: &[u8] = b"millpond pool";
const PC: &[u8] = b"millpond waiting host";

/// What only the two ends of one TLS connection have in common.
#[derive(Clone, Copy)]
pub struct ChannelBinding([u8; 32]);

impl ChannelBinding {
    pub fn of<Side>(connection: &rustls::ConnectionCommon<Side>) -> io::Result<Self> {
        let exported = connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None);
        exported.map(Self).map_err(io::Error::other)
    }

    fn identities(self) -> (Identity, Identity) {
        (Identity::new(POOL), Identity::new(&[PC, &self.0].concat()))
    }
}

/// The pool's side.
pub(crate) async fn initiate(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    words: &Words,
    binding: ChannelBinding,
) -> Result<(), PairingError> {
    let (pool, pc) = binding.identities();
    let (exchange, message) = Spake2::<Ed25519Group>::start_a(&Password::new(words.hyphenated()), &pool, &pc);
    send(stream, &message).await?;

    if stream.read_u8().await? != ACCEPTED {
        return Err(PairingError::TooManyGuesses);
    }
    let key = exchange.finish(&receive::<MESSAGE_BYTES>(stream).await?);
    let key = key.map_err(|_| PairingError::WrongWords)?;

    verify(stream, &key, PC).await?;
    Ok(send(stream, &confirmation(&key, POOL)?.finalize().into_bytes()).await?)
}

/// The PC's side. Its confirmation tells the peer whether a guess was right, so `take_guess` must count one.
pub async fn respond(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    words: &Words,
    binding: ChannelBinding,
    take_guess: impl FnOnce() -> bool,
) -> Result<(), PairingError> {
    let received = receive::<MESSAGE_BYTES>(stream).await?;
    if !take_guess() {
        send(stream, &[REFUSED]).await?;
        return Err(PairingError::TooManyGuesses);
    }

    let (pool, pc) = binding.identities();
    let (exchange, message) = Spake2::<Ed25519Group>::start_b(&Password::new(words.hyphenated()), &pool, &pc);
    let key = exchange.finish(&received).map_err(|_| PairingError::WrongWords)?;

    let confirmation = confirmation(&key, PC)?.finalize().into_bytes();
    send(stream, &[&[ACCEPTED], message.as_slice(), &confirmation].concat()).await?;
    verify(stream, &key, POOL).await
}

/// Each side confirms under its own name, so that neither confirmation can be sent back as the other.
fn confirmation(key: &[u8], side: &[u8]) -> io::Result<Hmac<Sha256>> {
    let mac = Hmac::<Sha256>::new_from_slice(key).map_err(io::Error::other)?;
    Ok(mac.chain_update(side))
}

async fn verify(stream: &mut (impl AsyncRead + Unpin), key: &[u8], side: &[u8]) -> Result<(), PairingError> {
    let received = receive::<CONFIRMATION_BYTES>(stream).await?;
    let verified = confirmation(key, side)?.verify_slice(&received);
    verified.map_err(|_| PairingError::WrongWords)
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}

async fn receive<const N: usize>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BINDING: ChannelBinding = ChannelBinding([1; 32]);

    fn shown() -> Words {
        Words::from_random([1, 2, 3, 4])
    }

    /// Returns the outcomes of the pool and of the PC.
    async fn shake(typed: Words, binding: ChannelBinding, has_guess: bool) -> [Result<(), PairingError>; 2] {
        let (mut near, mut far) = tokio::io::duplex(1024);
        let pool = async move { initiate(&mut near, &typed, binding).await };
        let pc = async move { respond(&mut far, &shown(), BINDING, || has_guess).await };
        tokio::join!(pool, pc).into()
    }

    #[tokio::test]
    async fn same_words_authenticate_both_sides() {
        assert!(matches!(shake(shown(), BINDING, true).await, [Ok(()), Ok(())]));
    }

    #[tokio::test]
    async fn other_words_fail_on_both_sides() {
        let outcomes = shake(Words::from_random([1, 2, 3, 5]), BINDING, true).await;
        assert!(matches!(outcomes, [Err(PairingError::WrongWords), Err(_)]));
    }

    #[tokio::test]
    async fn right_words_fail_if_relayed_from_another_connection() {
        let outcomes = shake(shown(), ChannelBinding([2; 32]), true).await;
        assert!(matches!(outcomes, [Err(PairingError::WrongWords), Err(_)]));
    }

    #[tokio::test]
    async fn right_words_fail_while_no_guess_is_left() {
        let outcomes = shake(shown(), BINDING, false).await;
        assert!(matches!(outcomes, [Err(PairingError::TooManyGuesses), Err(_)]));
    }

    #[tokio::test]
    async fn confirmation_of_the_pc_is_not_accepted_as_that_of_the_pool() {
        let (mut near, mut far) = tokio::io::duplex(1024);
        let (pool, pc) = BINDING.identities();
        let (_, message) = Spake2::<Ed25519Group>::start_a(&Password::new("other"), &pool, &pc);

        let echo = async {
            send(&mut near, &message).await.unwrap();
            receive::<{ 1 + MESSAGE_BYTES }>(&mut near).await.unwrap();
            let confirmation = receive::<CONFIRMATION_BYTES>(&mut near).await.unwrap();
            send(&mut near, &confirmation).await.unwrap();
        };
        let words = shown();
        let ((), outcome) = tokio::join!(echo, respond(&mut far, &words, BINDING, || true));
        assert!(matches!(outcome, Err(PairingError::WrongWords)));
    }
}
