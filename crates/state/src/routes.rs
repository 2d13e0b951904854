//! The facts about API servers, and about the routes by which nodes reach them.

use super::{ClusterHost, ClusterState, PlanResult};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_facts::api_route::fixed_addresses::{FixedAddresses, read_fixed_addresses};
use kopsrun_facts::api_route::virtual_ip::{self, KeepalivedConfig};
use kopsrun_facts::api_route::{self, NodeRoute, endpoint_change};
use kopsrun_facts::control_plane;
use kopsrun_facts::deprecated_apis::{self, DeprecatedApi};
use kopsrun_facts::node::api;
use kopsrun_facts::urls::host_and_port;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::BTreeSet;

impl ClusterState {
    /// Returns the addresses of the running API servers, as the Service `kubernetes` lists them.
    pub fn api_server_addresses(&self) -> PlanResult<&[String]> {
        self.observe(&["api_server_addresses"], async |reader| {
            api::list_server_addresses(reader.kube().await?).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the host whose API server kopsrun uses, or `None` with a kubeconfig on the controller.
    pub fn api_host(&self) -> PlanResult<Option<&str>> {
        self.observe(&["api_host"], async |reader| {
            Ok(reader.kube().await?.host())
        })
        .map(Option::as_deref)
    }

    /// Returns the port at which the API servers listen. A load balancer may have another.
    pub fn api_port(&self) -> PlanResult<u16> {
        self.observe(&["api_port"], async |reader| {
            Ok(reader.kube().await?.server_port().await)
        })
        .copied()
    }

    /// Returns the URL to which the cluster sends new nodes, or `None` if each node has a local
    /// load balancer. It is in `cluster-info`, and may differ from [`Self::configured_endpoint`].
    pub fn api_endpoint(&self) -> PlanResult<Option<&str>> {
        self.observe(&["api_endpoint"], async |reader| {
            api_route::cluster_endpoint(reader.kube().await?).await
        })
        .map(Option::as_deref)
    }

    /// Returns the addresses of the API server that add-ons have in their own settings.
    pub fn fixed_api_addresses(&self) -> PlanResult<&FixedAddresses> {
        self.observe(&["fixed_api_addresses"], async |reader| {
            read_fixed_addresses(reader.kube().await?).await
        })
    }

    /// Returns the control-plane host whose API server all kube-proxy pods use, or `None` if they
    /// use a load balancer or their own nodes.
    pub fn proxy_api_host(&self, site: &ClusterSite) -> PlanResult<Option<String>> {
        let server = self.observe(&["proxy_server"], async |reader| {
            api_route::read_proxy_server(reader.kube().await?).await
        })?;
        let address = server.as_deref().and_then(host_and_port);
        Ok(address.and_then(|(address, _)| api_route::find_control_plane_at(site, &address)))
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns true if the API server on this host says that it is ready. Returns false if it
    /// doesn't, or can't be asked.
    pub fn is_api_server_ready(self) -> PlanResult<bool> {
        Ok(self.api_server_readiness()? == Some(true))
    }

    /// Returns whether the API server on this host is ready, or `None` if that is unknown.
    pub fn api_server_readiness(self) -> PlanResult<Option<bool>> {
        self.observe_by_name(&["is_api_server_ready"], async |reader, host| {
            let answer = api::probe_readiness(&reader.site, host).await;
            // A report loads the host with all its other reads. An API server that waits two
            // seconds for etcd then says "not ready" once.
            if answer == Some(false) && reader.state.is_for_report() {
                return Ok(api::probe_readiness(&reader.site, host).await);
            }
            Ok(answer)
        })
        .copied()
    }

    /// Returns why the control-plane components of the host don't serve. Returns `None` if they do,
    /// or if the host has none.
    pub fn control_plane_fault(self) -> PlanResult<Option<&'a str>> {
        self.machine()?;
        self.observe_by_name(&["control_plane_fault"], async |reader, host| {
            let remote = reader.site.host(host).await?;
            Ok(control_plane::find_fault(&remote, reader.state.host(host).machine()?).await)
        })
        .map(Option::as_deref)
    }

    /// Returns the version of the API server on this host, or `None` if that reports no valid one.
    pub fn api_server_version(self) -> PlanResult<Option<ReleaseVersion>> {
        self.observe_by_name(&["api_server_version"], async |reader, host| {
            api::read_version(&reader.site, host).await
        })
        .copied()
    }

    /// Returns the deprecated APIs that clients have requested from the API server on this host.
    pub fn deprecated_apis(self) -> PlanResult<&'a BTreeSet<DeprecatedApi>> {
        self.observe_by_name(&["deprecated_apis"], async |reader, host| {
            let kube = api::connect_control_plane(&reader.site, host).await?;
            Ok(deprecated_apis::parse_metrics(&kube.metrics().await?))
        })
    }

    /// Returns true if the API server is ready at the host's address, and has a certificate for it.
    pub fn can_be_endpoint(self) -> PlanResult<bool> {
        self.observe_by_name(&["can_be_endpoint"], async |reader, host| {
            Ok(endpoint_change::can_be_endpoint(&reader.site, host).await)
        })
        .copied()
    }

    /// Returns the route by which the node reaches an API server.
    pub fn route(self) -> PlanResult<&'a NodeRoute> {
        self.observe_by_name(&["route"], async |reader, host| {
            if reader.state.is_for_overview() {
                return NodeRoute::read_in_time(&reader.site, host).await;
            }
            NodeRoute::read(&reader.site.host(host).await?).await
        })
    }

    /// Returns keepalived's configuration, or `None` if the host has none.
    pub fn keepalived_config(self) -> PlanResult<Option<&'a KeepalivedConfig>> {
        self.observe(&["keepalived"], async |remote| {
            KeepalivedConfig::read(remote).await
        })
        .map(Option::as_ref)
    }

    /// Returns true if keepalived or kube-vip is set up, whether or not it runs.
    pub fn has_virtual_ip_setup(self) -> PlanResult<bool> {
        self.observe(&["has_virtual_ip_setup"], async |remote| {
            virtual_ip::is_set_up(remote).await
        })
        .copied()
    }
}
