//! Why a waiting PC cannot be used.

use std::io;

use api::{ApiError, ErrorCode};

#[derive(Debug, thiserror::Error)]
pub enum PairingError {
    #[error("the address must be the IP address on the PC's screen, such as 192.168.1.50")]
    MalformedAddress,
    #[error("no waiting PC answers there ({0}); check the address on its screen")]
    Unreachable(#[from] io::Error),
    #[error("enter the four words on the PC's screen; these are {0}")]
    WordCount(usize),
    /// The word is not named, because a misspelt one nearly gives the right one away.
    #[error("word {0} is misspelt; compare it with the PC's screen")]
    UnknownWord(usize),
    #[error(
        "these are not the words on that PC's screen; it shows new ones whenever it boots from the stick"
    )]
    WrongWords,
    #[error("the PC has been given wrong words too often; try again in a minute")]
    TooManyGuesses,
    /// The PC's own refusal.
    #[error(transparent)]
    Refused(ApiError),
}

impl From<PairingError> for ApiError {
    fn from(error: PairingError) -> Self {
        let why = match error {
            PairingError::Refused(refusal) => return refusal,
            PairingError::MalformedAddress | PairingError::Unreachable(_) => "unreachable",
            PairingError::WordCount(_) | PairingError::UnknownWord(_) => "malformed_words",
            PairingError::WrongWords => "wrong_words",
            PairingError::TooManyGuesses => "too_many_guesses",
        };
        Self::new(ErrorCode::OnboardingFailed, error.to_string()).with("why", why)
    }
}
