//! Links against real sshd processes. They need root and openssh-server, which `make test` installs.

mod agents;
mod auth;
mod connections;
mod first_contact;
mod host_keys;
mod proxies;
mod sftp_stores;
mod sshd;
mod transfers;
