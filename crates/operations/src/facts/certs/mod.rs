//! The certificates of nodes, and the files that etcd and the kubelet name.

pub(crate) mod certificate_summary;
pub(crate) mod credential_file;
pub(crate) mod credential_paths;
pub(crate) mod etcd_files;
pub(crate) mod etcd_member_certs;
pub(crate) mod host_certificates;
pub(crate) mod host_credentials;
pub(crate) mod host_keys;
pub(crate) mod key_dependents;
pub(crate) mod kubelet_files;
pub(crate) mod leftover_keys;
pub mod list_certs;
pub(crate) mod pod_tokens;
pub(crate) mod rotation;
#[cfg(any(test, feature = "test-support"))]
pub(crate) mod test_pki;
