//! Members of etcd: look at them, change them, start, restore and recover them.

pub(crate) mod corruption;
pub(crate) mod etcd_service;
pub mod members;
pub mod recover;
pub mod restore_etcd;
pub(crate) mod separate_planes;
pub mod snapshot;
pub mod start_all;
pub mod status;
pub(crate) mod stored_data;
pub(crate) mod update_apiservers;
pub mod upgrade;
