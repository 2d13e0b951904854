//! `kube_node`: a node of Kubernetes: cordoned, drained, labelled, tainted, waited for, removed.

use super::client::{self, KubeConnection, KubectlCommand, parse_output};
use super::wait::is_ready;
use crate::spec::join;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::time::{Duration, Instant};

/// Where kubeadm puts the credentials of the administrator.
const ADMIN: &str = "/etc/kubernetes/admin.conf";

#[derive(Deserialize)]
pub struct KubeNode {
    name: String,
    state: String,
    labels: Option<Map<String, Value>>,
    taints: Option<Vec<String>>,
    taints_absent: Option<Vec<String>>,
    #[serde(default)]
    drain: DrainOptions,
    wait_timeout: u64,
    #[serde(flatten)]
    connection: KubeConnection,
}

/// How pods leave a node.
#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DrainOptions {
    delete_emptydir_data: bool,
    disable_eviction: bool,
    force: bool,
    ignore_daemonsets: bool,
    terminate_grace_period: Option<u64>,
    /// Seconds; 0: as long as it takes.
    wait_timeout: u64,
    #[serde(rename = "wait_sleep")]
    _wait_sleep: Option<u64>,
}

impl Module for KubeNode {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "kube_node",
        "Cordons, uncordons, drains, labels, taints, waits for and removes a node. Uses the host's kubectl and /etc/kubernetes/admin.conf. Returns what was done, and the node's labels and taints. Tested with Kubernetes 1.34.",
        &join::<7, 17, 24>(
            [
                ArgSpec::new("name", ArgKind::Str, "Name of the node.").required(),
                ArgSpec::new("state", ArgKind::Str, "The desired state. present: the node must exist. ready: wait until it is Ready. absent: delete it without draining, so drain it first.")
                    .choices(&["absent", "cordoned", "drained", "present", "ready", "uncordoned"])
                    .default("present"),
                ArgSpec::new("labels", ArgKind::Dict, "Labels to set. A null value removes the label."),
                ArgSpec::new("taints", ArgKind::List, "Taints to add: key=value:Effect or key:Effect."),
                ArgSpec::new("taints_absent", ArgKind::List, "Taints to remove: key:Effect or key."),
                ArgSpec::new("drain", ArgKind::Dict, "Drain options: delete_emptydir_data, disable_eviction, force, ignore_daemonsets, terminate_grace_period, wait_timeout (seconds)."),
                ArgSpec::new("wait_timeout", ArgKind::Int, "Seconds to wait for state ready.").default("300"),
            ],
            client::ARGS,
        ),
    );

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let connection = self.connection.or_kubeconfig(ADMIN);
        let kubectl = KubectlCommand::new(cx, &connection)?;
        let Some(node) = NodeBefore::find(cx, &kubectl, &self.name)? else {
            if self.state == "absent" {
                return Ok(ModuleOutcome::ok().with("actions", json!([])));
            }
            return Err(ModuleFailure::new(format!(
                "the node {} isn't in the cluster",
                self.name
            )));
        };
        let mut actions: Vec<&str> = Vec::new();
        let mut note = |changed: bool, what: &'static str| {
            if changed {
                actions.push(what);
            }
        };
        match self.state.as_str() {
            "absent" => note(node.delete()?, "deleted"),
            "cordoned" => note(node.cordon(true)?, "cordoned"),
            "uncordoned" => note(node.cordon(false)?, "uncordoned"),
            "drained" => note(node.drain(&self.drain, &[])?, "drained"),
            _ => {}
        }
        if self.state != "absent" {
            note(node.label(self.labels.as_ref())?, "labelled");
            let taints = self.taints.as_deref().unwrap_or_default();
            let without = self.taints_absent.as_deref().unwrap_or_default();
            note(node.taint(taints, without)?, "tainted");
        }
        if self.state == "ready" && !cx.check() {
            node.wait(Duration::from_secs(self.wait_timeout))?;
        }
        Ok(ModuleOutcome::changed(!actions.is_empty())
            .with("actions", actions)
            .with("labels", node.object["metadata"]["labels"].clone())
            .with("taints", node.object["spec"]["taints"].clone()))
    }
}

/// A node as it was when the task began.
pub(super) struct NodeBefore<'k, 'c> {
    cx: &'c ModuleContext,
    kubectl: &'k KubectlCommand<'c>,
    name: &'k str,
    object: Value,
}

impl<'k, 'c> NodeBefore<'k, 'c> {
    pub(super) fn find(
        cx: &'c ModuleContext,
        kubectl: &'k KubectlCommand<'c>,
        name: &'k str,
    ) -> Result<Option<Self>, ModuleFailure> {
        let output = kubectl
            .run(&["get", "node", name, "-o", "json", "--ignore-not-found"])?
            .check("kubectl can't get the node")?;
        let text = output.stdout_text();
        if text.trim().is_empty() {
            return Ok(None);
        }
        Ok(Some(Self {
            cx,
            kubectl,
            name,
            object: parse_output(&text)?,
        }))
    }

    fn run_change(&self, args: &[&str]) -> Result<bool, ModuleFailure> {
        if !self.cx.check() {
            let what = format!("kubectl {} failed", args[0]);
            self.kubectl.run(args)?.check(&what)?;
        }
        Ok(true)
    }

    fn is_cordoned(&self) -> bool {
        self.object["spec"]["unschedulable"] == true
    }

    /// Whether that changed something.
    pub(super) fn cordon(&self, cordoned: bool) -> Result<bool, ModuleFailure> {
        if self.is_cordoned() == cordoned {
            return Ok(false);
        }
        self.run_change(&[if cordoned { "cordon" } else { "uncordon" }, self.name])
    }

    /// Cordons the node and gives its pods away; those of daemon sets and of the kubelet itself stay.
    pub(super) fn drain(
        &self,
        how: &DrainOptions,
        selectors: &[String],
    ) -> Result<bool, ModuleFailure> {
        if self.is_cordoned() && !self.has_pods(selectors)? {
            return Ok(false);
        }
        let mut args = vec!["drain".to_owned(), self.name.to_owned()];
        for (wanted, option) in [
            (how.delete_emptydir_data, "--delete-emptydir-data"),
            (how.disable_eviction, "--disable-eviction"),
            (how.force, "--force"),
            (how.ignore_daemonsets, "--ignore-daemonsets"),
        ] {
            if wanted {
                args.push(option.to_owned());
            }
        }
        if let Some(seconds) = how.terminate_grace_period {
            args.push(format!("--grace-period={seconds}"));
        }
        if how.wait_timeout > 0 {
            args.push(format!("--timeout={}s", how.wait_timeout));
        }
        if !selectors.is_empty() {
            args.push(format!("--pod-selector={}", selectors.join(",")));
        }
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        self.run_change(&args)
    }

    fn has_pods(&self, selectors: &[String]) -> Result<bool, ModuleFailure> {
        let field = format!("spec.nodeName={}", self.name);
        let labels = selectors.join(",");
        let mut args = vec![
            "get",
            "pods",
            "--all-namespaces",
            "-o",
            "json",
            "--field-selector",
            &field,
        ];
        if !selectors.is_empty() {
            args.extend(["--selector", &labels]);
        }
        let output = self
            .kubectl
            .run(&args)?
            .check("kubectl can't list the pods of the node")?;
        let pods = parse_output(&output.stdout_text())?;
        let pods = pods["items"].as_array().cloned().unwrap_or_default();
        Ok(pods.iter().any(is_evicted_by_drain))
    }

    fn delete(&self) -> Result<bool, ModuleFailure> {
        self.run_change(&["delete", "node", self.name])
    }

    fn label(&self, labels: Option<&Map<String, Value>>) -> Result<bool, ModuleFailure> {
        let now = &self.object["metadata"]["labels"];
        let mut args = vec![
            "label".to_owned(),
            "node".to_owned(),
            self.name.to_owned(),
            "--overwrite".to_owned(),
        ];
        let fixed = args.len();
        let mut labels: Vec<(&String, &Value)> = labels.into_iter().flatten().collect();
        labels.sort_by_key(|(name, _)| *name);
        for (name, value) in labels {
            let value = match value {
                Value::Null => {
                    if now.get(name).is_some() {
                        args.push(format!("{name}-"));
                    }
                    continue;
                }
                Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            if now[name.as_str()] != value.as_str() {
                args.push(format!("{name}={value}"));
            }
        }
        self.act_if(&args, fixed)
    }

    fn taint(&self, taints: &[String], without: &[String]) -> Result<bool, ModuleFailure> {
        let now: Vec<TaintSpec> = self.object["spec"]["taints"]
            .as_array()
            .into_iter()
            .flatten()
            .map(TaintSpec::from_json)
            .collect();
        let mut args = vec![
            "taint".to_owned(),
            "node".to_owned(),
            self.name.to_owned(),
            "--overwrite".to_owned(),
        ];
        let fixed = args.len();
        for text in taints {
            let taint = TaintSpec::parse(text);
            if taint.effect.is_empty() {
                return Err(ModuleFailure::new(format!(
                    "the taint {text} is missing its effect: write key=value:NoSchedule, PreferNoSchedule or NoExecute"
                )));
            }
            if !now.contains(&taint) {
                args.push(text.clone());
            }
        }
        for text in without {
            let taint = TaintSpec::parse(text);
            let there = now.iter().any(|known| {
                known.key == taint.key && (taint.effect.is_empty() || known.effect == taint.effect)
            });
            if there {
                args.push(format!("{text}-"));
            }
        }
        self.act_if(&args, fixed)
    }

    /// Runs a command that has more than its first `fixed` words to say.
    fn act_if(&self, args: &[String], fixed: usize) -> Result<bool, ModuleFailure> {
        if args.len() == fixed {
            return Ok(false);
        }
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        self.run_change(&args)
    }

    fn wait(&self, limit: Duration) -> Result<(), ModuleFailure> {
        let start = Instant::now();
        loop {
            if Self::find(self.cx, self.kubectl, self.name)?
                .is_some_and(|node| is_ready(&node.object))
            {
                return Ok(());
            }
            if start.elapsed() >= limit {
                return Err(ModuleFailure::new(format!(
                    "the node {} isn't ready after {} seconds (wait_timeout)",
                    self.name,
                    limit.as_secs()
                )));
            }
            self.cx.sleep(Duration::from_secs(2))?;
        }
    }
}

/// Whether a pod leaves a node that is drained.
fn is_evicted_by_drain(pod: &Value) -> bool {
    let annotations = &pod["metadata"]["annotations"];
    let owners = pod["metadata"]["ownerReferences"].as_array();
    let of_daemon_set = owners
        .into_iter()
        .flatten()
        .any(|owner| owner["kind"] == "DaemonSet" && owner["controller"] == true);
    annotations.get("kubernetes.io/config.mirror").is_none() && !of_daemon_set
}

#[derive(Debug, PartialEq)]
struct TaintSpec {
    key: String,
    value: String,
    effect: String,
}

impl TaintSpec {
    fn from_json(object: &Value) -> Self {
        let text = |name: &str| object[name].as_str().unwrap_or_default().to_owned();
        Self {
            key: text("key"),
            value: text("value"),
            effect: text("effect"),
        }
    }

    fn parse(text: &str) -> Self {
        let (rest, effect) = text.rsplit_once(':').unwrap_or((text, ""));
        let (key, value) = rest.split_once('=').unwrap_or((rest, ""));
        Self {
            key: key.to_owned(),
            value: value.to_owned(),
            effect: effect.to_owned(),
        }
    }
}
