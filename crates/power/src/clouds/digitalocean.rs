//! Kubernetes of DigitalOcean: nodes are droplets in pools, and a node that is deleted can be followed by another.

use super::{
    CloudError, CloudMachine, CloudProvider, PowerState, ReplacementProgress, ReplacementStage,
    progress, read, retry_if_transient,
};
use crate::PowerControl;
use crate::http::{CloudHttpClient, CloudRequest, CloudResponse, join_url, sensitive_header};
use futures::future::BoxFuture;
use jiff::SignedDuration;
use kopsrun_safe_types::secret::Secret;
use reqwest::header::{AUTHORIZATION, HeaderMap};
use reqwest::{Method, Url};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DigitalOceanSettings {
    /// The cluster's id. Needed, but it may come from elsewhere than the file of settings.
    pub cluster: String,
    pub url: String,
    pub token_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    /// kopsrun has drained the node if that was possible, so DigitalOcean needn't try once more.
    pub skip_drain: bool,
    pub reboot: RestartMethod,
    /// For one request.
    pub timeout: SignedDuration,
}

impl Default for DigitalOceanSettings {
    fn default() -> Self {
        Self {
            cluster: String::new(),
            url: "https://api.digitalocean.com".to_owned(),
            token_file: None,
            ca_file: None,
            skip_drain: true,
            reboot: RestartMethod::default(),
            timeout: SignedDuration::from_secs(30),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestartMethod {
    /// Asks the system of the droplet.
    Reboot,
    /// Off and on again. The cloud is asked for machines that can't be reached, and those seldom listen.
    #[default]
    PowerCycle,
}

pub struct DigitalOcean {
    name: String,
    settings: DigitalOceanSettings,
    url: Url,
    headers: HeaderMap,
    http: CloudHttpClient,
}

/// What is known once the node is gone from Kubernetes and from its pool.
#[derive(Serialize, Deserialize)]
struct DropletTicket {
    pool: String,
    node: String,
    /// Nodes that the pool had to have before.
    count: usize,
    /// The replacement was accepted, and isn't asked for twice.
    #[serde(default)]
    asked: bool,
}

/// Where a node is in the cluster, as DigitalOcean has it.
struct PoolPosition {
    pool: String,
    node: String,
    droplet: String,
}

#[derive(Deserialize)]
struct NodePool {
    id: String,
    name: String,
    count: usize,
    #[serde(default)]
    auto_scale: bool,
    #[serde(default)]
    nodes: Vec<PoolNode>,
}

#[derive(Deserialize)]
struct PoolNode {
    id: String,
    name: String,
    /// Empty while it is being made.
    #[serde(default)]
    droplet_id: String,
    status: NodeStatus,
}

#[derive(Deserialize)]
struct DoksCluster {
    status: NodeStatus,
    #[serde(default)]
    node_pools: Vec<NodePool>,
}

#[derive(Deserialize)]
struct NodeStatus {
    state: String,
}

impl DigitalOcean {
    pub fn new(
        name: String,
        settings: DigitalOceanSettings,
        token: Secret<String>,
        authorities: Option<&[u8]>,
    ) -> Result<Self, CloudError> {
        if settings.cluster.is_empty() {
            let why = format!("{name}: `cluster` must be set to the ID of a DigitalOcean cluster");
            return Err(CloudError::Settings(why));
        }
        let url = Url::parse(&settings.url)
            .map_err(|error| CloudError::Settings(format!("{}: {error}", settings.url)))?;
        let bearer = Secret::new(format!("Bearer {}", token.expose()));
        Ok(Self {
            http: CloudHttpClient::new(settings.timeout, authorities)?,
            headers: HeaderMap::from_iter([(AUTHORIZATION, sensitive_header(&bearer)?)]),
            name,
            settings,
            url,
        })
    }

    async fn call(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: Option<Value>,
    ) -> Result<CloudResponse, CloudError> {
        let mut url = join_url(&join_url(&self.url, &["v2"])?, path)?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let headers = self.headers.clone();
        self.http
            .send(&CloudRequest {
                method,
                url,
                headers,
                body,
            })
            .await
    }

    async fn cluster(&self) -> Result<DoksCluster, CloudError> {
        #[derive(Deserialize)]
        struct ClustersBody {
            kubernetes_cluster: DoksCluster,
        }
        let path = ["kubernetes", "clusters", &self.settings.cluster];
        let answer = self.call(Method::GET, &path, &[], None).await?;
        Ok(answer.read::<ClustersBody>()?.kubernetes_cluster)
    }

    /// Asked by the node's name, which is what the API server lets it in as. Its labels and its providerID are its own words,
    /// and could name another node's machine.
    async fn find(&self, machine: &CloudMachine) -> Result<Option<PoolPosition>, CloudError> {
        let pools = self.cluster().await?.node_pools;
        let mut nodes = pools.into_iter().flat_map(|pool| {
            pool.nodes
                .into_iter()
                .map(move |node| (pool.id.clone(), node))
        });
        let place = nodes.find(|(_, node)| node.name == machine.node);
        Ok(place.map(|(pool, node)| PoolPosition {
            pool,
            node: node.id,
            droplet: node.droplet_id,
        }))
    }

    async fn place(&self, machine: &CloudMachine) -> Result<PoolPosition, CloudError> {
        let place = self.find(machine).await?;
        place.ok_or_else(|| {
            unknown(
                machine,
                "no node pool of the cluster has a node with this name",
            )
        })
    }

    async fn pool(&self, pool: &str) -> Result<NodePool, CloudError> {
        #[derive(Deserialize)]
        struct ClusterBody {
            node_pool: NodePool,
        }
        let path = [
            "kubernetes",
            "clusters",
            &self.settings.cluster,
            "node_pools",
            pool,
        ];
        let answer = self.call(Method::GET, &path, &[], None).await?;
        Ok(answer.read::<ClusterBody>()?.node_pool)
    }

    /// `active`, `off`, …; nothing when there is no such droplet.
    async fn droplet(&self, id: &str) -> Result<Option<String>, CloudError> {
        #[derive(Deserialize)]
        struct DropletBody {
            droplet: Droplet,
        }
        #[derive(Deserialize)]
        struct Droplet {
            status: String,
        }
        // An empty id would ask for the list of all.
        if id.is_empty() {
            return Ok(Some("new".to_owned()));
        }
        match self.call(Method::GET, &["droplets", id], &[], None).await {
            Ok(answer) => Ok(Some(answer.read::<DropletBody>()?.droplet.status)),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn restart(&self, machine: &CloudMachine) -> Result<(), CloudError> {
        let id = &self.place(machine).await?.droplet;
        let action = match self.droplet(id).await? {
            None => return Err(unknown(machine, "its droplet no longer exists")),
            Some(status) if status == "off" => "power_on",
            Some(_) => match self.settings.reboot {
                RestartMethod::Reboot => "reboot",
                RestartMethod::PowerCycle => "power_cycle",
            },
        };
        self.post_action(id, action).await
    }

    async fn post_action(&self, id: &str, action: &str) -> Result<(), CloudError> {
        let body = json!({ "type": action });
        match self
            .call(Method::POST, &["droplets", id, "actions"], &[], Some(body))
            .await
        {
            // Another action is under way: after a crash, our own.
            Err(CloudError::Refused {
                status: 422, said, ..
            }) if said.contains("pending") => Ok(()),
            answer => answer.map(drop),
        }
    }

    async fn advance(
        &self,
        machine: &CloudMachine,
        ticket: Option<&Value>,
    ) -> Result<ReplacementProgress, CloudError> {
        let known: Option<DropletTicket> = read(ticket)?;
        let first = known.is_none();
        let mut ticket = match known {
            Some(ticket) => ticket,
            None => {
                let PoolPosition { pool, node, .. } = self.place(machine).await?;
                DropletTicket {
                    pool,
                    node,
                    count: 0,
                    asked: false,
                }
            }
        };
        let pool = match self.pool(&ticket.pool).await {
            Err(error) if error.is_missing() => {
                let why = format!(
                    "node pool {} no longer exists, so the node cannot be replaced",
                    ticket.pool
                );
                return progress(&ticket, ReplacementStage::Failed(why));
            }
            pool => pool?,
        };
        if first {
            ticket.count = pool.count;
        }
        let node = pool.nodes.iter().find(|node| node.id == ticket.node);
        let state = match node.map(|node| node.status.state.as_str()) {
            None => pool_refill_stage(&pool, &ticket),
            Some(_) if first => ReplacementStage::Going(format!(
                "the node will be deleted from node pool {}",
                pool.name
            )),
            Some(state @ ("draining" | "deleting")) => {
                ReplacementStage::Going(format!("the old node is {state}"))
            }
            Some(_) if ticket.asked => ReplacementStage::Going(
                "waiting for DigitalOcean to start the replacement".to_owned(),
            ),
            Some(_) => self.delete(&mut ticket).await?,
        };
        progress(&ticket, state)
    }

    async fn delete(&self, ticket: &mut DropletTicket) -> Result<ReplacementStage, CloudError> {
        let cluster = &self.settings.cluster;
        let path = [
            "kubernetes",
            "clusters",
            cluster,
            "node_pools",
            &ticket.pool,
            "nodes",
            &ticket.node,
        ];
        let skip_drain = if self.settings.skip_drain { "1" } else { "0" };
        let query = [("replace", "1"), ("skip_drain", skip_drain)];
        match self.call(Method::DELETE, &path, &query, None).await {
            // It went while we asked.
            Err(error) if error.is_missing() => ticket.asked = true,
            Err(error) if error.is_conflict() => {
                return Ok(ReplacementStage::Going(error.to_string()));
            }
            Err(error) if error.is_final() => {
                return Ok(ReplacementStage::Failed(error.to_string()));
            }
            Err(error) => return Err(error),
            Ok(_) => ticket.asked = true,
        }
        Ok(ReplacementStage::Going(
            "DigitalOcean is replacing the node".to_owned(),
        ))
    }
}

/// Whether the pool has all its nodes again. DigitalOcean accepts a replacement also where the account may have no more
/// droplets; then the pool stays short, and only this tells.
fn pool_refill_stage(pool: &NodePool, ticket: &DropletTicket) -> ReplacementStage {
    // Only a pool that scales itself may have become smaller by right.
    let wanted = if pool.auto_scale {
        pool.count
    } else {
        pool.count.max(ticket.count)
    };
    let running = pool
        .nodes
        .iter()
        .filter(|node| node.status.state == "running")
        .count();
    let name = &pool.name;
    if running >= wanted {
        ReplacementStage::Done(format!("node pool {name} has all {wanted} nodes again"))
    } else if pool.nodes.len() < wanted {
        ReplacementStage::Going(format!(
            "node pool {name} has {running} of {wanted} nodes and no new one is being created: the account may have reached its droplet limit"
        ))
    } else {
        ReplacementStage::Going(format!(
            "node pool {name} has {running} of {wanted} nodes running"
        ))
    }
}

fn unknown(machine: &CloudMachine, why: &str) -> CloudError {
    CloudError::Unknown {
        node: machine.node.clone(),
        why: why.to_owned(),
    }
}

fn droplet_id(machine: &CloudMachine) -> Result<&str, CloudError> {
    let id = machine
        .provider_id
        .as_deref()
        .and_then(|id| id.strip_prefix("digitalocean://"));
    let id = id.filter(|id| !id.is_empty() && id.bytes().all(|letter| letter.is_ascii_digit()));
    id.ok_or_else(|| unknown(machine, "its providerID does not contain a droplet ID"))
}

impl PowerControl for DigitalOcean {
    fn name(&self) -> &str {
        &self.name
    }

    fn power<'a>(
        &'a self,
        machine: &'a CloudMachine,
    ) -> BoxFuture<'a, Result<PowerState, CloudError>> {
        Box::pin(async {
            let place = self.find(machine).await?;
            let id = match &place {
                Some(place) => &place.droplet,
                // Its pool has lost it: then the machine that it named must be gone too.
                None => droplet_id(machine)?,
            };
            Ok(match self.droplet(id).await?.as_deref() {
                None => PowerState::Missing,
                Some(_) if place.is_none() => {
                    return Err(unknown(
                        machine,
                        "its droplet still exists, but no node pool has a node with this name",
                    ));
                }
                Some("active") => PowerState::Running,
                Some("off" | "archive") => PowerState::Stopped,
                Some(status) => PowerState::Changing(status.to_owned()),
            })
        })
    }

    fn set_power<'a>(
        &'a self,
        machine: &'a CloudMachine,
        is_on: bool,
    ) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(async move {
            let id = &self.place(machine).await?.droplet;
            self.post_action(id, if is_on { "power_on" } else { "power_off" })
                .await
        })
    }
}

impl CloudProvider for DigitalOcean {
    fn blocking_reason(&self) -> BoxFuture<'_, Result<Option<String>, CloudError>> {
        Box::pin(async {
            let state = self.cluster().await?.status.state;
            // Sick nodes are a reason for the second, and healing is the way out of it.
            let open = matches!(state.as_str(), "running" | "degraded");
            Ok((!open).then(|| format!("DigitalOcean reports that the cluster is {state}")))
        })
    }

    fn reboot<'a>(&'a self, machine: &'a CloudMachine) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(self.restart(machine))
    }

    fn replace<'a>(
        &'a self,
        machine: &'a CloudMachine,
        ticket: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<ReplacementProgress, CloudError>> {
        Box::pin(async move { retry_if_transient(ticket, self.advance(machine, ticket).await) })
    }
}
