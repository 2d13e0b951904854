//! The certificates of nodes, and the files that etcd and the kubelet name.

pub mod certificate_summary;
pub mod credential_file;
pub mod credential_paths;
pub mod etcd_files;
pub mod etcd_member_certs;
pub mod host_certificates;
pub mod host_credentials;
pub mod host_keys;
pub mod key_dependents;
pub mod kubelet_files;
pub mod leftover_keys;
pub mod list_certs;
pub mod pod_tokens;
pub mod rotation;
pub mod shared_files;
#[cfg(any(test, feature = "test-support"))]
pub mod test_pki;
