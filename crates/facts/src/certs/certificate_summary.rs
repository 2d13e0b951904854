//! The public fields of a certificate, which are all that a report has of it.

use jiff::Timestamp;
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateSummary {
    pub subject: String,
    pub issuer: String,
    sans: Vec<String>,
    /// True if the certificate is a CA.
    pub ca: bool,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
    spki_sha256: String,
    /// The SHA-256 of the whole certificate.
    pub fingerprint: String,
    /// A hash that is equal for a certificate and its renewals.
    pub identity: String,
    /// False if the subject or an extension has a part that can't be parsed.
    pub is_fully_parsed: bool,
    /// The certificate itself, for steps and readers. It is not recorded, so no rule may use it.
    #[serde(skip)]
    whole: Option<Arc<IssuedCertificate>>,
}

impl From<IssuedCertificate> for CertificateSummary {
    fn from(issued: IssuedCertificate) -> Self {
        let info = CertificateInfo::der(&issued.der).map(|info| (info.sans, info.spki_sha256));
        let (sans, spki_sha256) = info.unwrap_or_default();
        Self {
            subject: issued.subject.clone(),
            issuer: issued.issuer.clone(),
            sans,
            ca: issued.ca,
            not_before: issued.not_before,
            not_after: issued.not_after,
            spki_sha256,
            fingerprint: hex::encode(Sha256::digest(&issued.der)),
            identity: issued.identity.clone(),
            is_fully_parsed: issued.is_fully_parsed(),
            whole: Some(Arc::new(issued)),
        }
    }
}

impl CertificateSummary {
    /// Returns the certificate itself.
    ///
    /// # Errors
    /// The summary comes from a report.
    pub fn require_whole(&self) -> Result<Arc<IssuedCertificate>, OperationError> {
        self.whole.clone().ok_or_else(|| {
            let subject = &self.subject;
            OperationError::new(format!("a report has only a summary of '{subject}'"))
        })
    }

    pub(super) fn to_info(&self) -> CertificateInfo {
        CertificateInfo {
            subject: self.subject.clone(),
            issuer: self.issuer.clone(),
            sans: self.sans.clone(),
            not_after: self.not_after,
            ca: self.ca,
            spki_sha256: self.spki_sha256.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::test_pki::{TestCertificate, parse_block};

    #[test]
    fn a_recorded_summary_lacks_the_certificate() {
        let block = parse_block(&TestCertificate::authority("ca", None).pem);
        let live = CertificateSummary::from(block.certificate.expect("a certificate"));
        assert!(live.require_whole().is_ok());

        let recorded = CertificateSummary::deserialize(serde_json::json!(live)).expect("a summary");
        let why = recorded.require_whole().expect_err("a failure");
        assert_eq!(why.message, "a report has only a summary of 'CN=ca'");
    }
}
