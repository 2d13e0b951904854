//! Classifies a certificate by the time until it expires.

use jiff::SignedDuration;
use serde::Serialize;

/// How long before its expiry a certificate is reported.
#[derive(Debug, Clone, Copy)]
pub struct ExpiryLimits {
    pub warning: SignedDuration,
    pub critical: SignedDuration,
}

/// The states are ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateState {
    Fine,
    Warning,
    Critical,
    Expired,
}

impl ExpiryLimits {
    /// Nothing is critical before it has expired.
    pub fn warn_within(warning: SignedDuration) -> Self {
        Self {
            warning,
            critical: SignedDuration::ZERO,
        }
    }

    /// Returns the state of a certificate that expires after `left`.
    pub fn state(self, left: SignedDuration) -> CertificateState {
        match left {
            left if left <= SignedDuration::ZERO => CertificateState::Expired,
            left if left <= self.critical => CertificateState::Critical,
            left if left <= self.warning => CertificateState::Warning,
            _ => CertificateState::Fine,
        }
    }
}
