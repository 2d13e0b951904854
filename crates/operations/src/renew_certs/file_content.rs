//! Finds the certificate that a renewal replaces in a PEM file or a kubeconfig, and replaces it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_facts::certs::credential_file::locate_client_certificate;

/// Returns the first client certificate of a kubeconfig, or the first certificate of a PEM file.
/// Returns `None` if the file has neither.
pub(super) fn certificate(content: &[u8]) -> Option<IssuedCertificate> {
    match locate_client_certificate(content) {
        Some(value) => IssuedCertificate::read(&STANDARD.decode(&content[value]).ok()?),
        None => IssuedCertificate::read(content),
    }
}

/// Returns the file's content with `new` in place of its first certificate, and all else unchanged.
/// Returns `None` if the file has no certificate.
pub(super) fn replace_certificate(content: &[u8], new: &IssuedCertificate) -> Option<Vec<u8>> {
    let text = std::str::from_utf8(content).ok()?;
    let Some(value) = locate_client_certificate(content) else {
        return replace_first_block(text, new);
    };

    let chain = String::from_utf8(STANDARD.decode(&text[value.clone()]).ok()?).ok()?;
    let new = STANDARD.encode(replace_first_block(&chain, new)?);
    Some(
        [&text[..value.start], &new, &text[value.end..]]
            .concat()
            .into(),
    )
}

fn replace_first_block(text: &str, new: &IssuedCertificate) -> Option<Vec<u8>> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let begin = text.find(BEGIN)?;
    let end = begin + text[begin..].find(END)? + END.len();
    let after = text[end..].trim_start_matches(['\r', '\n']);
    Some([&text[..begin], &new.pem(), after].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_certificate_of_a_file_is_replaced() {
        let sign = |name: &str| {
            let key = rcgen::KeyPair::generate().expect("a key");
            let params = rcgen::CertificateParams::new(vec![name.to_owned()]).expect("names");
            params.self_signed(&key).expect("signed").pem()
        };
        let old = sign("old");
        let chain = sign("chain");
        let new = sign("new");
        let issued = IssuedCertificate::read(new.as_bytes()).expect("read");
        let normal = |text: &str| text.replace('\r', "");

        let file =
            format!("-----BEGIN PRIVATE KEY-----\nAA==\n-----END PRIVATE KEY-----\n{old}{chain}");
        let after = replace_certificate(file.as_bytes(), &issued).expect("replaced");
        let wanted = file.replace(&old, &new);
        assert_eq!(normal(&String::from_utf8_lossy(&after)), normal(&wanted));

        let encode = |pem: &str| STANDARD.encode(pem);
        let config = format!(
            "users:\n- name: admin\n  user:\n    client-certificate-data: {}\n    client-key-data: QUFB\n",
            encode(&format!("{old}{chain}"))
        );
        assert_eq!(
            certificate(config.as_bytes()),
            IssuedCertificate::read(old.as_bytes())
        );
        let after = replace_certificate(config.as_bytes(), &issued).expect("replaced");
        let value = locate_client_certificate(&after).expect("a value");
        assert_eq!(&after[value], encode(&(issued.pem() + &chain)).as_bytes());
        assert_eq!(certificate(&after), Some(issued));
        assert!(String::from_utf8_lossy(&after).ends_with("\n    client-key-data: QUFB\n"));
    }
}
