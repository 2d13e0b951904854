//! The rules that say how a system shows its copies, and their evaluation on objects. No I/O.

use super::{DataCopy, DataSet};
use crate::api_resources::is_plain;
use crate::classify_pods::is_mirror_pod;
use crate::node::{
    self,
    selector::{HOSTNAME, label_of},
};
use crate::settings::{items, parse_document, to_text};
use crate::volumes::list_claims;
use crate::workloads::list_ready_nodes;
use kopsrun_cluster::kube::{Node, Pod, node_of, pod_is_ready};
use kopsrun_language::template::{Templar, TemplateSettings, VariableScope};
use kopsrun_language::value::{TextOrigin, Value};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::variables::KOPSRUN_COPY_RULES;
use serde::Deserialize;
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const BUILT_IN: &str = include_str!("rules.yml");
pub(super) const PODS: &str = "pods";

/// The default time in seconds for which a rebuild may stand still. Longhorn waits ten minutes for
/// a failed replica before it builds a new one.
pub const DEFAULT_TIMEOUT: u64 = 900;

/// The rule of one system. All texts but `resource`, `selector` and `note` are expressions.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CopyRule {
    pub(super) resource: String,
    #[serde(default)]
    pub(super) selector: String,
    name: Option<String>,
    skip_when: Option<Json>,
    #[serde(default)]
    is_sharded: bool,
    note: Option<String>,
    wanted: Option<String>,
    #[serde(default)]
    safe_when: Json,
    warnings: Option<String>,
    status: Option<String>,
    checked_at: Option<String>,
    timeout: Option<u64>,
    pub(super) copies: CopyObjects,
    pub(super) progress: Option<ProgressObjects>,
}

/// The objects that stand for the copies.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CopyObjects {
    pub(super) resource: String,
    #[serde(default)]
    pub(super) selector: String,
    owner: Option<String>,
    node: Option<String>,
    #[serde(default)]
    healthy_when: Json,
    current_when: Option<Json>,
    #[serde(default)]
    majorities: BTreeSet<String>,
    /// The conditions under which a member has each role.
    #[serde(default)]
    roles: BTreeMap<String, Json>,
}

/// The objects that show how far a rebuild has come.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ProgressObjects {
    pub(super) resource: String,
    owner: String,
    percent: String,
}

/// Returns the built-in rules, followed by the mappings `added`, by system. A later rule replaces
/// an earlier one of the same system.
///
/// # Errors
/// A rule has an unknown field, lacks one, or has an expression that can't be parsed.
pub(super) fn parse_rules(added: &[Json]) -> Result<BTreeMap<String, CopyRule>, OperationError> {
    let built_in = parse_document(BUILT_IN.as_bytes()).unwrap_or_default();
    let mut rules = BTreeMap::new();
    for mapping in std::iter::once(&built_in).chain(added) {
        let expected = "a mapping from the name of a system to its rule";
        let entries = mapping.as_object();
        for (system, rule) in entries.ok_or_else(|| KOPSRUN_COPY_RULES.refuse(mapping, expected))? {
            let rule = CopyRule::parse(rule).map_err(|why| {
                OperationError::new(format!(
                    "the rule {system} in `{KOPSRUN_COPY_RULES}` is wrong: {why}"
                ))
                .hint("see docs/application-data.md for the fields of a rule")
            })?;
            rules.insert(system.clone(), rule);
        }
    }
    Ok(rules)
}

impl CopyRule {
    fn parse(json: &Json) -> Result<Self, String> {
        let rule = Self::deserialize(json).map_err(|error| error.to_string())?;
        let copies = &rule.copies;
        if copies.resource != PODS && copies.node.is_none() {
            return Err("copies that are not pods need `node`".to_owned());
        }

        let mut majorities = copies.majorities.iter();
        if let Some(role) = majorities.find(|role| !copies.roles.contains_key(*role)) {
            return Err(format!("`majorities` names {role}, which `roles` lacks"));
        }

        let fields = [
            &rule.name,
            &rule.wanted,
            &rule.warnings,
            &rule.status,
            &rule.checked_at,
            &copies.owner,
            &copies.node,
        ];
        let mut expressions: Vec<&str> = fields.iter().filter_map(|one| one.as_deref()).collect();
        if let Some(progress) = &rule.progress {
            expressions.extend([progress.owner.as_str(), progress.percent.as_str()]);
        }
        let conditions = [&rule.safe_when, &copies.healthy_when];
        let optional = rule.skip_when.iter().chain(&copies.current_when);
        let optional = optional.chain(copies.roles.values());
        for condition in conditions.into_iter().chain(optional) {
            let parts = items(condition).chain([condition]);
            expressions.extend(parts.filter_map(Json::as_str));
        }

        for expression in expressions {
            if let Some(fault) = Templar::check_expression(expression).first() {
                return Err(format!("`{expression}`: {}", fault.message));
            }
        }
        Ok(rule)
    }

    pub(super) fn list_resources(&self) -> impl Iterator<Item = &str> {
        let progress = self.progress.iter().map(|source| source.resource.as_str());
        let own = [self.resource.as_str(), self.copies.resource.as_str()];
        own.into_iter().chain(progress)
    }
}

/// The only variable of a rule's expressions. Its text is data, and is never rendered.
struct ItemScope(Value);

impl VariableScope for ItemScope {
    fn get(&self, name: &str) -> Option<Value> {
        (name == "item").then(|| self.0.clone())
    }

    fn names(&self) -> Vec<String> {
        vec!["item".to_owned()]
    }
}

/// Evaluates expressions on one object. A tenant may have written it, so an expression that fails
/// affects only that object.
struct ObjectTemplar(Templar);

impl ObjectTemplar {
    fn new(object: &Json, settings: &Arc<TemplateSettings>) -> Self {
        let scope = Arc::new(ItemScope(Value::from_json(object)));
        Self(Templar::new(scope, Arc::clone(settings)))
    }

    /// Returns `None` if there is no expression, or it has no value.
    fn evaluate(&self, expression: Option<&String>) -> Option<Json> {
        let value = self.0.expr(expression?).ok()?;
        (!value.is_undefined()).then(|| value.to_json())
    }

    fn evaluate_text(&self, expression: Option<&String>) -> Option<String> {
        let value = self.evaluate(expression)?;
        let text = format!("{:.200}", to_text(&value));
        (!value.is_null() && !text.is_empty()).then_some(text)
    }

    fn check_condition(&self, condition: &Json) -> Result<bool, String> {
        let condition = Value::from_written_json(condition, TextOrigin::Program);
        self.0.condition(&condition).map_err(|why| why.to_string())
    }
}

/// Builds the data sets of one system from its objects. Add all sets first.
pub(super) struct SystemSets<'a> {
    system: &'a str,
    rule: &'a CopyRule,
    settings: Arc<TemplateSettings>,
    /// The sets by the namespace, and then by the name of their object.
    sets: BTreeMap<String, BTreeMap<String, DataSet>>,
}

fn read_metadata(object: &Json, field: &str) -> String {
    let text = object["metadata"][field].as_str();
    text.unwrap_or_default().to_owned()
}

/// The nodes on which copies may be.
pub(super) struct CopyHomes<'a> {
    ready: BTreeSet<&'a str>,
    /// The names of the nodes, by their label `kubernetes.io/hostname`.
    by_hostname: BTreeMap<&'a str, &'a str>,
}

impl<'a> CopyHomes<'a> {
    pub(super) fn new(nodes: &'a [Node]) -> Self {
        let mut by_hostname = BTreeMap::new();
        for one in nodes {
            // A kubelet can change its label, so the node that really has a name goes first.
            let name = node::name(one);
            by_hostname.insert(name, name);
            if let Some(hostname) = label_of(one, HOSTNAME) {
                by_hostname.entry(hostname).or_insert(name);
            }
        }
        Self {
            ready: list_ready_nodes(nodes),
            by_hostname,
        }
    }

    /// Returns the pod's node. A Pending pod has the node that it is pinned to, because the data of
    /// its predecessor are still there.
    fn find_node(&self, pod: &Pod) -> Option<String> {
        let pinned = || {
            let hostname = pod.spec.as_ref()?.node_selector.as_ref()?.get(HOSTNAME)?;
            let name = self.by_hostname.get(hostname.as_str());
            Some(name.copied().unwrap_or(hostname))
        };
        node_of(pod).or_else(pinned).map(str::to_owned)
    }
}

impl<'a> SystemSets<'a> {
    pub(super) fn new(system: &'a str, rule: &'a CopyRule) -> Self {
        let settings = TemplateSettings {
            only_reads: true,
            ..TemplateSettings::default()
        };
        Self {
            system,
            rule,
            settings: Arc::new(settings),
            sets: BTreeMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    pub(super) fn add_set(&mut self, object: &Json) {
        let rule = self.rule;
        let templar = ObjectTemplar::new(object, &self.settings);
        let holds = |condition: &Json| templar.check_condition(condition) == Ok(true);
        if !object["metadata"]["deletionTimestamp"].is_null() || rule.skip_when.iter().any(holds) {
            return;
        }

        let namespace = read_metadata(object, "namespace");
        let name = read_metadata(object, "name");
        let own_label = format!("{namespace}/{name}");
        // A hint offers the name for the inventory, where braces would be a template.
        let label = templar.evaluate_text(rule.name.as_ref());
        let label = label.filter(|text| text.split('/').all(is_plain));

        let warnings = templar.evaluate(rule.warnings.as_ref()).unwrap_or_default();
        let checked_at = templar.evaluate_text(rule.checked_at.as_ref());
        // An unknown list of warnings is not an empty one, and a verdict of unknown age proves nothing.
        let is_safe = if rule.warnings.is_some() && !warnings.is_array() {
            Err("the rule's `warnings` gives no list".to_owned())
        } else if rule.checked_at.is_some() && checked_at.is_none() {
            Err("the rule's `checked_at` gives no value".to_owned())
        } else {
            templar.check_condition(&rule.safe_when)
        };

        let status = templar.evaluate_text(rule.status.as_ref());
        let wanted = templar.evaluate_text(rule.wanted.as_ref());
        let set = DataSet {
            system: self.system.to_owned(),
            name: label.unwrap_or_else(|| own_label.trim_start_matches('/').to_owned()),
            is_sharded: rule.is_sharded,
            majorities: rule.copies.majorities.clone(),
            note: rule.note.clone(),
            wanted: wanted.and_then(|text| text.parse().ok()),
            copies: Vec::new(),
            is_safe: is_safe == Ok(true),
            warnings: items(&warnings).map(to_text).collect(),
            status: is_safe.err().or(status).unwrap_or_default(),
            checked_at,
            timeout: rule.timeout.unwrap_or(DEFAULT_TIMEOUT),
        };
        self.sets.entry(namespace).or_default().insert(name, set);
    }

    /// Returns the sets that an object belongs to. Those of other namespaces never count, so that a
    /// tenant can't add a copy to the data of another.
    fn list_owners(&mut self, object: &Json, owner: Option<&str>) -> Vec<&mut DataSet> {
        let namespace = read_metadata(object, "namespace");
        match (self.sets.get_mut(&namespace), owner) {
            (None, _) => Vec::new(),
            (Some(sets), Some(name)) => sets.get_mut(name).into_iter().collect(),
            (Some(sets), None) => sets.values_mut().collect(),
        }
    }

    /// Adds a copy to its set.
    pub(super) fn add_copy(&mut self, object: &Json, homes: &CopyHomes<'_>) {
        let source = &self.rule.copies;
        let templar = ObjectTemplar::new(object, &self.settings);
        let mut copy = DataCopy {
            node: templar.evaluate_text(source.node.as_ref()),
            is_healthy: object["metadata"]["deletionTimestamp"].is_null()
                && templar.check_condition(&source.healthy_when) == Ok(true),
            may_lag: match &source.current_when {
                Some(condition) => templar.check_condition(condition) != Ok(true),
                // A Ready pod says nothing of its data. A sharded set has a verdict of its own.
                None => source.resource == PODS && !self.rule.is_sharded,
            },
            ..DataCopy::default()
        };
        for (role, condition) in &source.roles {
            // A member with an unknown role may be the last of it, and stands for no other.
            let has_role = templar.check_condition(condition);
            copy.is_healthy &= has_role.is_ok();
            if has_role != Ok(false) {
                copy.roles.insert(role.clone());
            }
        }

        if source.resource == PODS {
            let pod = Pod::deserialize(object).unwrap_or_default();
            // Root on any node can create such a pod, in any namespace and with any labels.
            if is_mirror_pod(&pod) {
                return;
            }
            copy.node = copy.node.or_else(|| homes.find_node(&pod));
            copy.is_healthy &= pod_is_ready(&pod);
            copy.claims = list_claims(&pod).collect();
        }
        // An object on a failed node may be reported as healthy for minutes.
        copy.is_healthy &= copy
            .node
            .as_deref()
            .is_some_and(|name| homes.ready.contains(name));

        let owner = templar.evaluate_text(source.owner.as_ref());
        if owner.is_none() && source.owner.is_some() {
            return;
        }
        for set in self.list_owners(object, owner.as_deref()) {
            set.copies.push(copy.clone());
        }
    }

    pub(super) fn add_progress(&mut self, object: &Json, source: &ProgressObjects) {
        let templar = ObjectTemplar::new(object, &self.settings);
        if let Some(owner) = templar.evaluate_text(Some(&source.owner))
            && let Some(percent) = templar.evaluate_text(Some(&source.percent))
        {
            for set in self.list_owners(object, Some(&owner)) {
                set.status = format!("{}, {percent}% rebuilt", set.status);
            }
        }
    }

    /// Returns the sets, each with a key that is unique in the cluster.
    pub(super) fn into_sets(self) -> Vec<(String, DataSet)> {
        let mut all = Vec::new();
        for (namespace, sets) in self.sets {
            for (name, set) in sets {
                all.push((format!("{} {namespace}/{name}", self.system), set));
            }
        }
        all
    }
}
