//! Certificates of nodes: list, check, back up, renew.

pub mod backup_certs;
pub mod check_certs;
pub(crate) mod etcd_files;
pub(crate) mod etcd_member_certs;
mod kubelet_files;
pub mod list_certs;
pub mod renew;
pub(crate) mod sign_certs;
#[cfg(test)]
pub(crate) mod test_pki;
