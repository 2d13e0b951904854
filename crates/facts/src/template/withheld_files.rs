//! Takes out of a template's files those that a node of another role must not get.

use super::container_runtime::list_paths;
use crate::certs::credential_file::{JWT_START, PemBlock, has_kubeconfig_token, parse_sections};
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::machine::layout::{KUBE_DIR, KUBESPRAY_ETCD_DIR};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Removes the files in the cluster's directories that no setting names by itself. They have come
/// with a directory, which may hold a CA's key in a form that nobody recognises. `settings` are the
/// paths that the units and flags name.
pub(super) fn remove_unused(
    files: &mut BTreeMap<String, HostFile>,
    settings: &BTreeSet<String>,
    kubeconfig: &[u8],
) {
    let is_read = |path: &str| {
        let directory = path.rsplit_once('/').unwrap_or_default().0;
        let is_of_cluster = [KUBE_DIR, KUBESPRAY_ETCD_DIR]
            .iter()
            .any(|own| Path::new(path).starts_with(own));
        let is_drop_in = directory.rsplit('.').next() == Some("d") && settings.contains(directory);
        !is_of_cluster || settings.contains(path) || is_drop_in
    };

    let mut used: BTreeSet<String> = files.keys().filter(|path| is_read(path)).cloned().collect();
    let mut texts: Vec<&[u8]> = vec![kubeconfig];
    texts.extend(
        used.iter()
            .map(|path| files[path].bytes.expose().as_slice()),
    );
    while let Some(text) = texts.pop() {
        for path in list_paths(&String::from_utf8_lossy(text)) {
            if let Some(file) = files.get(path)
                && used.insert(path.to_owned())
            {
                texts.push(file.bytes.expose());
            }
        }
    }
    files.retain(|path, _| used.contains(path));
}

/// Removes the files with a private key or a token, whatever they are called, and returns their paths. kube-proxy's key stays: every
/// node has that identity.
pub(super) fn remove_credentials(files: &mut BTreeMap<String, HostFile>) -> Vec<String> {
    let list_blocks = |file: &HostFile| -> Vec<PemBlock> {
        let sections = parse_sections(file.bytes.expose());
        sections
            .into_iter()
            .flat_map(|section| section.blocks)
            .collect()
    };
    let mut of_proxy: Vec<PemBlock> = files.values().flat_map(list_blocks).collect();
    of_proxy.retain(|block| {
        block.as_leaf().is_some_and(|leaf| {
            leaf.common_name() == "system:kube-proxy" && !leaf.subject.contains("system:masters")
        })
    });

    let has_credentials = |file: &HostFile| {
        let text = String::from_utf8_lossy(file.bytes.expose());
        // Keys are counted by their markers, so that a key that can't be parsed counts too.
        let keys = text.matches("PRIVATE KEY-----").count().div_ceil(2)
            + text.matches("client-key-data").count();
        let blocks = list_blocks(file);
        let shared = blocks
            .iter()
            .filter(|key| of_proxy.iter().any(|leaf| key.is_private_key_of(leaf)));
        // DER, PKCS#12 and archives are no text, and no setting of a worker is binary.
        keys > shared.count() || has_token(&text) || text.contains(char::REPLACEMENT_CHARACTER)
    };
    let withheld = files.extract_if(.., |_, file| has_credentials(file));
    withheld.map(|(path, _)| path).collect()
}

/// Returns true if `text` has a JWT, the token of a kubeconfig, or the keys with which an API
/// server encrypts Secrets.
fn has_token(text: &str) -> bool {
    has_kubeconfig_token(text)
        || text.contains(JWT_START)
        || text.contains("EncryptionConfiguration")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_known_by_their_content() {
        use crate::certs::test_pki::{TestCertificate, host_files};
        use base64::Engine as _;
        let ca = TestCertificate::authority("ca", None);
        let [admin, proxy] =
            ["kubernetes-admin", "system:kube-proxy"].map(|name| TestCertificate::leaf(name, &ca));
        let kubeconfig = |user: &TestCertificate| {
            let [certificate, key] = [&user.pem, &user.key]
                .map(|pem| base64::engine::general_purpose::STANDARD.encode(pem));
            format!(
                "kind: Config\nusers:\n- user:\n    client-certificate-data: {certificate}\n    client-key-data: {key}\n"
            )
        };
        let mut files = host_files(&[
            ("/admin.conf", &kubeconfig(&admin)),
            (
                "/bootstrap",
                "users:\n- user:\n    token: abcdef.0123456789abcdef\n",
            ),
            ("/ca-key.pem", &ca.key),
            ("/ca.crt", &ca.pem),
            ("/kube-proxy.conf", &kubeconfig(&proxy)),
        ]);

        assert_eq!(
            remove_credentials(&mut files),
            ["/admin.conf", "/bootstrap", "/ca-key.pem"]
        );
        assert!(files.keys().eq(["/ca.crt", "/kube-proxy.conf"]));
    }

    #[test]
    fn a_worker_gets_no_file_for_lying_beside_a_used_one() {
        let drop_in = "/etc/systemd/system/kubelet.service.d/10.conf";
        let config = "/etc/kubernetes/kubelet-config.yaml";
        let mut files = crate::certs::test_pki::host_files(&[
            (
                drop_in,
                "# see /etc/kubernetes/pki and /etc/kubernetes/pki/ca.p12\n",
            ),
            (config, "clientCAFile: /etc/kubernetes/pki/ca.crt\n"),
            ("/etc/kubernetes/pki/ca.crt", ""),
            ("/etc/kubernetes/pki/ca.p12", ""),
            ("/etc/kubernetes/pki/keys.b64", ""),
        ]);
        let settings = [drop_in, config, "/etc/kubernetes/pki"].map(str::to_owned);

        remove_unused(&mut files, &settings.into(), b"");

        assert!(
            files
                .keys()
                .eq([config, "/etc/kubernetes/pki/ca.crt", drop_in])
        );
    }
}
