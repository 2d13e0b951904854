//! The facts about a machine that is to become a node.

use super::{ClusterHost, PlanResult};
use kopsrun_facts::api_route::former_address;
use kopsrun_facts::host_key::UntrustedKey;
use kopsrun_facts::new_machine::{self, NewMachineInspection};
use kopsrun_facts::template::node_system::{NodeSystem, SystemQuery};
use kopsrun_facts::{host, hosts_file};
use std::collections::BTreeSet;
use std::net::IpAddr;

impl<'a> ClusterHost<'a> {
    /// Returns the host key, or `None` unless SSH refuses the host because of that key.
    pub fn untrusted_key(self) -> PlanResult<Option<&'a UntrustedKey>> {
        static KEY_OF_NEW_MACHINE: UntrustedKey = UntrustedKey {
            fingerprint: String::new(),
            algorithm: String::new(),
            known: Vec::new(),
            is_revoked: false,
        };
        if self.state.is_lost_host(self.name) {
            return Ok(Some(&KEY_OF_NEW_MACHINE));
        }

        self.observe_by_name(&["untrusted_key"], async |reader, host| {
            UntrustedKey::read(&reader.site, host).await
        })
        .map(Option::as_ref)
    }

    /// Returns the clock, the free space, the kernel and the other things that a kubelet depends
    /// on. One script reads them all, so it repeats small facts such as [`Self::machine_id`].
    pub fn inspection(self) -> PlanResult<&'a NewMachineInspection> {
        self.observe(&["inspection"], async |remote| {
            NewMachineInspection::read_from(remote).await
        })
    }

    /// Returns the distribution, the package manager, the tools and the kernel settings.
    pub fn system(self) -> PlanResult<&'a NodeSystem> {
        self.observe(&["system"], async |remote| {
            NodeSystem::read(remote, &SystemQuery::default()).await
        })
    }

    /// Returns the address that `/etc/hosts` gives the name, or `None` if it has no such entry.
    pub fn hosts_entry(self, name: &str) -> PlanResult<Option<IpAddr>> {
        let wanted = name.to_owned();
        self.observe(&["hosts_entries", name], async move |remote| {
            hosts_file::read_entry(remote, &wanted).await
        })
        .copied()
    }

    /// Returns the name of the network interface that has this address, or `None` if none has it.
    pub fn interface_with(self, address: &str) -> PlanResult<Option<&'a str>> {
        let wanted = address.to_owned();
        self.observe(&["interface_with", address], async move |remote| {
            host::find_interface(remote, &wanted).await
        })
        .map(Option::as_deref)
    }

    /// Returns the `addresses` of the host's old node if this machine has none of them, and nothing
    /// else in the cluster has one. Otherwise the set is empty.
    pub fn former_addresses(self, addresses: &[String]) -> PlanResult<&'a BTreeSet<String>> {
        let key = ["former_addresses", &addresses.join(" ")];
        let addresses = addresses.to_vec();
        self.observe_by_name(&key, async move |reader, host| {
            let machine = reader.site.host(host).await?;
            Ok(former_address::find(&reader.site, &machine, addresses).await)
        })
    }

    /// Returns those of the kernel modules that the machine can't load.
    pub fn missing_modules(self, names: Vec<String>) -> PlanResult<&'a [String]> {
        if names.is_empty() {
            return Ok(&[]);
        }
        self.observe(
            &["missing_modules", &names.join(" ")],
            async move |remote| new_machine::list_missing_modules(remote, &names).await,
        )
        .map(Vec::as_slice)
    }

    /// Returns those of the `paths` that don't exist.
    pub fn missing_paths(self, paths: Vec<String>) -> PlanResult<&'a [String]> {
        if paths.is_empty() {
            return Ok(&[]);
        }
        self.observe(
            &["missing_paths", &format!("{paths:?}")],
            async move |remote| new_machine::list_missing_paths(remote, &paths).await,
        )
        .map(Vec::as_slice)
    }

    /// Returns those of the `paths` that don't exist, and can't be created either.
    pub fn read_only_paths(self, paths: Vec<String>) -> PlanResult<&'a [String]> {
        if paths.is_empty() {
            return Ok(&[]);
        }
        self.observe(
            &["read_only_paths", &format!("{paths:?}")],
            async move |remote| new_machine::list_read_only_paths(remote, &paths).await,
        )
        .map(Vec::as_slice)
    }
}
