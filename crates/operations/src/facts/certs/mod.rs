//! The certificates of nodes, and the files that etcd and the kubelet name.

pub(crate) mod etcd_files;
pub(crate) mod etcd_member_certs;
pub(crate) mod kubelet_files;
pub mod list_certs;
#[cfg(test)]
pub(crate) mod test_pki;
