//! What can go wrong between kopsrun and a cloud, a BMC or a fence agent, and whether asking again helps.

use kopsrun_safe_types::secret::Secret;

/// Why a cloud couldn't be asked, or what it refused.
#[derive(Debug, thiserror::Error)]
pub enum CloudError {
    #[error("{0}")]
    Settings(String),
    /// The node doesn't say which machine it is: nothing is guessed.
    #[error("{node}: {why}")]
    Unknown { node: String, why: String },
    /// Nobody knows whether it was done: look again.
    #[error("{request}: {why}")]
    Unreachable { request: String, why: String },
    #[error("{request}: {status}: {said}")]
    Refused {
        request: String,
        status: u16,
        said: String,
    },
    #[error("API rate limit reached: no more requests for {seconds} s")]
    Limited { seconds: u64 },
    #[error("{request}: unexpected response: {why}")]
    Strange { request: String, why: String },
    #[error("{program}: {why}")]
    Program { program: String, why: String },
    #[error("the saved state (ticket) of the replacement is invalid: {0}")]
    Ticket(String),
}

impl CloudError {
    pub(super) fn without_secrets(mut self, secrets: &[Secret<String>]) -> Self {
        if let Self::Refused { said, .. } = &mut self {
            *said = mask_secrets(said, secrets);
        }
        self
    }

    /// The cloud has understood the request and won't do it, however often it is asked.
    pub(super) fn is_final(&self) -> bool {
        match self {
            // Rights that come back, and a line that was too slow.
            Self::Refused {
                status: 401 | 408, ..
            } => false,
            Self::Refused { status, .. } => (400..500).contains(status),
            _ => false,
        }
    }

    pub(super) fn is_missing(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }

    /// Something else is going on there, and it may be granted later.
    pub(super) fn is_conflict(&self) -> bool {
        matches!(self, Self::Refused { status: 409, .. })
    }
}

pub(super) fn mask_secrets(text: &str, secrets: &[Secret<String>]) -> String {
    let secrets = secrets
        .iter()
        .map(Secret::expose)
        .filter(|secret| !secret.is_empty());
    secrets.fold(text.to_owned(), |text, secret| {
        text.replace(secret.as_str(), "********")
    })
}

/// Text of others for a message of ours: one line, not too long.
pub(super) fn brief(text: &str) -> String {
    const LONGEST: usize = 400;
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut short: String = text
        .chars()
        .filter(|letter| !letter.is_control())
        .take(LONGEST)
        .collect();
    if short.len() < text.len() && short.chars().count() == LONGEST {
        short.push('…');
    }
    short
}
