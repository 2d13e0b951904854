//! A stand-in for DigitalOcean's API, made from its documentation: it has one cluster and no machines.

use super::stand_in::{ApiCall, ApiReply, StandIn, StandInApi};
use kopsrun::healing::clouds::CloudMachine;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub const TOKEN: &str = "dop_v1_stand_in";
pub const CLUSTER: &str = "bd5f5959-5e1e-4205-a714-a914373942af";
pub const POOL: &str = "cdda885e-7663-40c8-bc74-3a036c66545d";

pub struct DigitalOceanStandIn {
    pub cluster_state: &'static str,
    pub nodes: Vec<DropletNode>,
    pub count: usize,
    pub auto_scale: bool,
    /// The account may have no more droplets: what is deleted isn't followed by anything.
    pub quota: bool,
    /// Status of each droplet.
    pub droplets: BTreeMap<u64, &'static str>,
    made: u64,
}

#[derive(Clone)]
pub struct DropletNode {
    pub id: String,
    pub name: String,
    pub droplet: u64,
    pub state: &'static str,
}

pub async fn start(nodes: usize) -> StandIn<DigitalOceanStandIn> {
    StandIn::start(|_| {
        let mut cloud = DigitalOceanStandIn {
            cluster_state: "running",
            nodes: Vec::new(),
            count: nodes,
            auto_scale: false,
            quota: false,
            droplets: BTreeMap::new(),
            made: 0,
        };
        for _ in 0..nodes {
            cloud.make("running");
        }
        cloud
    })
    .await
}

impl DigitalOceanStandIn {
    fn make(&mut self, state: &'static str) {
        self.made += 1;
        let droplet = 3_000_000 + self.made;
        self.droplets.insert(droplet, "active");
        self.nodes.push(DropletNode {
            id: format!("478247f8-b1bb-4f7a-8db9-{:012}", self.made),
            name: format!("pool-{}", self.made),
            droplet,
            state,
        });
    }

    /// The node as Kubernetes describes it.
    pub fn machine(&self, at: usize) -> CloudMachine {
        let node = &self.nodes[at];
        let labels = [("node-pool-id", POOL), ("node-id", &node.id)];
        let labels =
            labels.map(|(name, id)| (format!("doks.digitalocean.com/{name}"), id.to_owned()));
        CloudMachine {
            node: node.name.clone(),
            labels: BTreeMap::from(labels),
            provider_id: Some(format!("digitalocean://{}", node.droplet)),
            ..CloudMachine::default()
        }
    }

    /// A node goes in steps, and so does the one that follows: one step each time that somebody looks.
    fn advance(&mut self) {
        let gone = self.nodes.iter().position(|node| node.state == "deleting");
        for node in &mut self.nodes {
            node.state = match node.state {
                "draining" => "deleting",
                "provisioning" => "running",
                state => state,
            };
        }
        if let Some(at) = gone {
            let node = self.nodes.remove(at);
            self.droplets.remove(&node.droplet);
            if !self.quota {
                self.make("provisioning");
            }
        }
    }

    fn pool(&self) -> Value {
        let node = |node: &DropletNode| {
            json!({
                "id": node.id, "name": node.name, "status": { "state": node.state }, "droplet_id": node.droplet.to_string(),
                "created_at": "2026-11-15T16:00:11Z", "updated_at": "2026-11-15T16:00:11Z",
            })
        };
        json!({ "node_pool": {
            "id": POOL, "name": "workers", "size": "s-1vcpu-2gb", "count": self.count, "auto_scale": self.auto_scale,
            "min_nodes": 0, "max_nodes": 0, "nodes": self.nodes.iter().map(node).collect::<Vec<_>>(),
        } })
    }

    fn delete(&mut self, id: &str, call: &ApiCall, wrong: &mut Vec<String>) -> ApiReply {
        if !matches!(
            call.query()[..],
            [("replace", "1"), ("skip_drain", "0" | "1")]
        ) {
            wrong.push(format!("DELETE of a node with {:?}", call.query));
        }
        let Some(node) = self.nodes.iter_mut().find(|node| node.id == id) else {
            return not_found();
        };
        if node.state != "running" {
            wrong.push(format!("{} was deleted twice", node.name));
        }
        node.state = "draining";
        ApiReply::empty(202)
    }

    fn act(&mut self, id: &str, call: &ApiCall, wrong: &mut Vec<String>) -> ApiReply {
        let Some(status) = id
            .parse()
            .ok()
            .and_then(|id: u64| self.droplets.get_mut(&id))
        else {
            return not_found();
        };
        let action = call
            .body
            .as_ref()
            .and_then(|body| body["type"].as_str())
            .unwrap_or_default();
        match (action, *status) {
            ("reboot" | "power_cycle", "active") | ("power_on", "off") => *status = "active",
            ("power_off", "active") => *status = "off",
            other => wrong.push(format!("the action {other:?}")),
        }
        ApiReply::new(
            201,
            json!({ "action": { "id": 36804636, "status": "in-progress", "type": action } }),
        )
    }
}

fn not_found() -> ApiReply {
    let message = "The resource you were accessing could not be found.";
    ApiReply::new(404, json!({ "id": "not_found", "message": message }))
}

impl StandInApi for DigitalOceanStandIn {
    fn answer(&mut self, call: &ApiCall, wrong: &mut Vec<String>) -> ApiReply {
        if call.header("authorization") != format!("Bearer {TOKEN}") {
            return ApiReply::new(
                401,
                json!({ "id": "unauthorized", "message": "Unable to authenticate you" }),
            );
        }
        let method = call.method.as_str();
        let path: Vec<&str> = call.path.trim_start_matches('/').split('/').collect();
        if method != "DELETE" && !call.query.is_empty() {
            wrong.push(format!("{method} {} with {:?}", call.path, call.query));
        }
        if (method == "POST") != call.body.is_some() {
            wrong.push(format!(
                "{method} {} with the body {:?}",
                call.path, call.body
            ));
        }
        match (method, &path[..]) {
            ("GET", ["v2", "kubernetes", "clusters", CLUSTER]) => {
                let status = json!({ "state": self.cluster_state });
                let pools = [self.pool()["node_pool"].take()];
                ApiReply::new(
                    200,
                    json!({ "kubernetes_cluster": { "id": CLUSTER, "name": "prod", "status": status, "node_pools": pools } }),
                )
            }
            ("GET", ["v2", "kubernetes", "clusters", CLUSTER, "node_pools", POOL]) => {
                let reply = ApiReply::new(200, self.pool());
                self.advance();
                reply
            }
            (
                "DELETE",
                [
                    "v2",
                    "kubernetes",
                    "clusters",
                    CLUSTER,
                    "node_pools",
                    POOL,
                    "nodes",
                    id,
                ],
            ) => self.delete(id, call, wrong),
            ("GET", ["v2", "droplets", id]) => {
                match id.parse().ok().and_then(|id: u64| self.droplets.get(&id)) {
                    Some(status) => ApiReply::new(
                        200,
                        json!({ "droplet": { "id": id.parse::<u64>().ok(), "status": status } }),
                    ),
                    None => not_found(),
                }
            }
            ("POST", ["v2", "droplets", id, "actions"]) => self.act(id, call, wrong),
            _ => {
                wrong.push(format!("{method} {}", call.path));
                not_found()
            }
        }
    }
}
