//! `k8s`: objects of Kubernetes as they are to be.

use super::client::{self, KubeConnection, KubectlCommand, parse_output};
use super::hash;
use super::wait::{self, WaitOptions};
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ProcessOutput,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};

#[derive(Deserialize)]
pub struct K8sArgs {
    state: String,
    resource_definition: Option<Value>,
    kind: Option<String>,
    api_version: String,
    name: Option<String>,
    generate_name: Option<String>,
    namespace: Option<String>,
    apply: bool,
    server_side_apply: Option<Map<String, Value>>,
    force: bool,
    merge_type: Option<Vec<String>>,
    delete_all: bool,
    delete_options: Option<Map<String, Value>>,
    label_selectors: Option<Vec<String>>,
    continue_on_error: bool,
    hidden_fields: Option<Vec<String>>,
    append_hash: bool,
    validate: Option<Map<String, Value>>,
    #[serde(flatten)]
    wait: WaitOptions,
    #[serde(flatten)]
    connection: KubeConnection,
}

const OWN: [ArgSpec; 19] = [
    ArgSpec::new(
        "state",
        ArgKind::Str,
        "present: create or update the object. patched: update it only if it exists. absent: delete it.",
    )
    .choices(&["absent", "present", "patched"])
    .default("present"),
    ArgSpec::new(
        "resource_definition",
        ArgKind::Raw,
        "The object or a list of objects, as a mapping or a YAML string.",
    )
    .aliases(&["definition", "inline"]),
    ArgSpec::new(
        "src",
        ArgKind::Path,
        "A file on the controller that defines the objects.",
    ),
    ArgSpec::new(
        "template",
        ArgKind::Raw,
        "A template on the controller that defines the objects, a list of templates, or a mapping with path.",
    ),
    ArgSpec::new(
        "kind",
        ArgKind::Str,
        "Kind of the object, if no definition is given.",
    ),
    ArgSpec::new(
        "api_version",
        ArgKind::Str,
        "API version with its group, such as apps/v1.",
    )
    .aliases(&["api", "version"])
    .default("v1"),
    ArgSpec::new("name", ArgKind::Str, "Name of the object."),
    ArgSpec::new(
        "generate_name",
        ArgKind::Str,
        "Prefix of a name that the server generates.",
    ),
    ArgSpec::new(
        "namespace",
        ArgKind::Str,
        "The namespace, if the definition has none.",
    ),
    ArgSpec::new(
        "apply",
        ArgKind::Bool,
        "Compare with the last applied configuration, as kubectl apply does.",
    )
    .default("no"),
    ArgSpec::new(
        "server_side_apply",
        ArgKind::Dict,
        "With apply: use server-side apply. Keys: field_manager, force_conflicts.",
    ),
    ArgSpec::new(
        "force",
        ArgKind::Bool,
        "Replace the object instead of patching it.",
    )
    .default("no"),
    ArgSpec::new(
        "merge_type",
        ArgKind::List,
        "Patch types, tried in order. Default: strategic-merge, then merge.",
    )
    .choices(&["merge", "strategic-merge"]),
    ArgSpec::new(
        "delete_all",
        ArgKind::Bool,
        "With state absent: delete all objects of this kind in the namespace.",
    )
    .aliases(&["all"])
    .default("no"),
    ArgSpec::new(
        "delete_options",
        ArgKind::Dict,
        "gracePeriodSeconds, propagationPolicy. kubectl does not support preconditions.",
    ),
    ArgSpec::new(
        "label_selectors",
        ArgKind::List,
        "Only definitions with these labels (key=value, key!=value, key, !key).",
    ),
    ArgSpec::new(
        "continue_on_error",
        ArgKind::Bool,
        "Continue with the next object if one fails.",
    )
    .default("no"),
    ArgSpec::new(
        "hidden_fields",
        ArgKind::List,
        "Fields to omit from the result, such as metadata.managedFields.",
    ),
    ArgSpec::new(
        "append_hash",
        ArgKind::Bool,
        "Append a content hash to the names of ConfigMaps and Secrets.",
    )
    .default("no"),
];

impl Module for K8sArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "k8s",
        "Creates, changes and removes Kubernetes objects with the host's kubectl. Returns result and method, or result.results for several objects. Tested with Kubernetes 1.34.",
        &join::<20, 21, 41>(
            join::<19, 1, 20>(OWN, [ArgSpec::new("validate", ArgKind::Dict, "fail_on_error: the server refuses unknown fields. version is not supported.")]),
            join::<4, 17, 21>(wait::ARGS, client::ARGS),
        ),
    )
    .rules(&[
        ArgRule::Exclusive(&["resource_definition", "src", "template"]),
        ArgRule::Exclusive(&["merge_type", "apply"]),
        ArgRule::Exclusive(&["name", "generate_name"]),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.refuse()?;
        let kubectl = KubectlCommand::new(cx, &self.connection)?;
        if self.delete_all && self.state == "absent" && self.resource_definition.is_none() {
            return self.delete_all(cx, &kubectl);
        }
        let objects: Vec<Value> = self
            .objects()?
            .into_iter()
            .filter(|object| self.matches_selectors(object))
            .collect();
        let several = objects.len() != 1;
        let mut changed = false;
        let mut failed = Vec::new();
        let mut results = Vec::new();
        let mut diffs = Vec::new();
        for object in &objects {
            match self.apply_object(cx, &kubectl, object) {
                Ok(done) => {
                    changed |= done.changed;
                    if cx.diff() && done.changed {
                        diffs.push(json!({"before": done.before, "after": done.result}));
                    }
                    results.push((done.method, done.changed, done.result, done.duration));
                }
                Err(failure) if self.continue_on_error && several => failed.push(failure.message),
                Err(failure) => return Err(failure.with("changed", changed)),
            }
        }
        if !failed.is_empty() {
            return Err(ModuleFailure::new(failed.join("; ")).with("changed", changed));
        }
        let mut outcome = ModuleOutcome::changed(changed);
        if !diffs.is_empty() {
            outcome = outcome.with(
                "diff",
                if several {
                    json!(diffs)
                } else {
                    diffs.remove(0)
                },
            );
        }
        if several {
            let each = |(method, changed, result, _): (&str, bool, Value, Option<u64>)| json!({"changed": changed, "method": method, "result": result});
            let all: Vec<Value> = results.into_iter().map(each).collect();
            return Ok(outcome.with("result", json!({"results": all})));
        }
        let (method, _, result, duration) = results.remove(0);
        outcome = outcome.with("method", method).with("result", result);
        Ok(match duration {
            Some(seconds) => outcome.with("duration", seconds),
            None => outcome,
        })
    }
}

/// What became of one object.
struct ObjectResult {
    changed: bool,
    method: &'static str,
    before: Value,
    result: Value,
    duration: Option<u64>,
}

impl K8sArgs {
    fn refuse(&self) -> Result<(), ModuleFailure> {
        let preconditions = self
            .delete_options
            .as_ref()
            .is_some_and(|all| all.contains_key("preconditions"));
        if preconditions {
            return Err(ModuleFailure::new(
                "delete_options.preconditions isn't supported: kubectl has no option for it",
            ));
        }
        if self
            .validate
            .as_ref()
            .is_some_and(|all| all.contains_key("version"))
        {
            return Err(ModuleFailure::new(
                "validate.version isn't supported: the server validates with its own version",
            ));
        }
        Ok(())
    }

    /// All objects that are defined, lists taken apart.
    fn objects(&self) -> Result<Vec<Value>, ModuleFailure> {
        let given = match &self.resource_definition {
            Some(Value::Array(items)) => items.clone(),
            Some(object @ Value::Object(_)) => vec![object.clone()],
            Some(_) => {
                return Err(ModuleFailure::new(
                    "resource_definition must be a mapping, a list of mappings, or a YAML string",
                ));
            }
            None => vec![self.named_object()?],
        };
        let mut objects = Vec::new();
        for object in given.into_iter().filter(|object| !object.is_null()) {
            let is_list = object["kind"]
                .as_str()
                .is_some_and(|kind| kind.ends_with("List"));
            match object["items"].as_array().filter(|_| is_list) {
                Some(items) => objects.extend(items.clone()),
                None => objects.push(object),
            }
        }
        for object in &mut objects {
            self.complete(object)?;
        }
        Ok(objects)
    }

    fn named_object(&self) -> Result<Value, ModuleFailure> {
        let (Some(kind), true) = (
            &self.kind,
            self.name.is_some() || self.generate_name.is_some(),
        ) else {
            return Err(ModuleFailure::new(
                "no object is specified: set resource_definition, src, template, or kind with name",
            ));
        };
        Ok(json!({"apiVersion": self.api_version, "kind": kind, "metadata": {}}))
    }

    /// Adds what the arguments say and the definition doesn't.
    fn complete(&self, object: &mut Value) -> Result<(), ModuleFailure> {
        if !object.is_object() {
            return Err(ModuleFailure::new(format!(
                "{object} is not a Kubernetes object"
            )));
        }
        for (key, value) in [
            ("kind", &self.kind),
            ("apiVersion", &Some(self.api_version.clone())),
        ] {
            if object[key].is_null() {
                object[key] = value.as_deref().map_or(Value::Null, Into::into);
            }
        }
        for (key, value) in [("name", &self.name), ("generateName", &self.generate_name)] {
            let unnamed = object["metadata"]["name"].is_null()
                && object["metadata"]["generateName"].is_null();
            if let Some(value) = value.as_ref().filter(|_| unnamed) {
                object["metadata"][key] = value.as_str().into();
            }
        }
        if self.append_hash {
            hash::append(object);
        }
        Ok(())
    }

    fn matches_selectors(&self, object: &Value) -> bool {
        let labels = &object["metadata"]["labels"];
        let holds = |selector: &str| -> bool {
            let has = |key: &str| labels.get(key.trim()).is_some();
            let is = |key: &str, value: &str| labels[key.trim()] == value.trim();
            if let Some((key, value)) = selector.split_once("!=") {
                return !is(key, value);
            }
            if let Some((key, value)) = selector.split_once('=') {
                return is(key, value.trim_start_matches('='));
            }
            match selector.trim().strip_prefix('!') {
                Some(key) => !has(key),
                None => has(selector),
            }
        };
        let all = self.label_selectors.iter().flatten();
        all.flat_map(|selectors| selectors.split(',')).all(holds)
    }

    /// The namespace, for an object that says none.
    fn namespace<'s>(&'s self, object: &Value) -> Vec<&'s str> {
        match &self.namespace {
            Some(namespace) if object["metadata"]["namespace"].is_null() => {
                vec!["--namespace", namespace]
            }
            _ => Vec::new(),
        }
    }

    fn apply_object(
        &self,
        cx: &ModuleContext,
        kubectl: &KubectlCommand<'_>,
        object: &Value,
    ) -> Result<ObjectResult, ModuleFailure> {
        let namespace = self.namespace(object);
        let before = if object["metadata"]["name"].is_null() {
            None
        } else {
            kubectl.get(object, &namespace)?
        };
        let mut done = match (self.state.as_str(), before) {
            ("absent", None) => ObjectResult::unchanged("delete", json!({})),
            ("absent", Some(before)) => self.delete(cx, kubectl, object, before, &namespace)?,
            ("patched", None) => {
                cx.warn(format!(
                    "state: patched: there is no {} {} to change",
                    object["kind"], object["metadata"]["name"]
                ));
                ObjectResult::unchanged("patch", json!({}))
            }
            ("patched", Some(before)) => self.patch(cx, kubectl, object, before, &namespace)?,
            (_, before) if self.apply => {
                let mut args = vec!["apply"];
                args.extend(self.apply_options());
                self.write(cx, kubectl, object, before, &namespace, "apply", &args)?
            }
            (_, None) => {
                self.write(cx, kubectl, object, None, &namespace, "create", &["create"])?
            }
            (_, Some(before)) if self.force => self.write(
                cx,
                kubectl,
                object,
                Some(before),
                &namespace,
                "replace",
                &["replace"],
            )?,
            (_, Some(before)) => self.patch(cx, kubectl, object, before, &namespace)?,
        };
        let present = self.state != "absent";
        if !object["metadata"]["name"].is_null()
            && let Some((now, seconds)) =
                self.wait.wait(cx, kubectl, object, &namespace, present)?
        {
            done.duration = Some(seconds);
            if present {
                done.result = now;
            }
        }
        hide(
            &mut done.result,
            self.hidden_fields.as_deref().unwrap_or_default(),
        );
        Ok(done)
    }

    fn apply_options(&self) -> Vec<&str> {
        let Some(how) = &self.server_side_apply else {
            return Vec::new();
        };
        let mut options = vec!["--server-side"];
        if let Some(manager) = how.get("field_manager").and_then(Value::as_str) {
            options.extend(["--field-manager", manager]);
        }
        if how.get("force_conflicts") == Some(&Value::Bool(true)) {
            options.push("--force-conflicts");
        }
        options
    }

    /// Hands the definition to a command of kubectl that writes it.
    #[expect(
        clippy::too_many_arguments,
        reason = "one object's whole way, in one place"
    )]
    fn write(
        &self,
        cx: &ModuleContext,
        kubectl: &KubectlCommand<'_>,
        object: &Value,
        before: Option<Value>,
        namespace: &[&str],
        method: &'static str,
        command: &[&str],
    ) -> Result<ObjectResult, ModuleFailure> {
        let mut args = [command, &["-f", "-", "-o", "json"], namespace].concat();
        if cx.check() {
            args.push("--dry-run=server");
        }
        if let Some(validate) = &self.validate {
            let strict = validate.get("fail_on_error") == Some(&Value::Bool(true));
            args.push(if strict {
                "--validate=strict"
            } else {
                "--validate=warn"
            });
        }
        let output = kubectl
            .run_with(object, &args)?
            .check(&format!("kubectl {method} failed"))?;
        ObjectResult::from_comparison(method, before, &output)
    }

    fn patch(
        &self,
        cx: &ModuleContext,
        kubectl: &KubectlCommand<'_>,
        object: &Value,
        before: Value,
        namespace: &[&str],
    ) -> Result<ObjectResult, ModuleFailure> {
        let types: Vec<&str> = match &self.merge_type {
            Some(types) => types
                .iter()
                .map(|kind| kind.trim_end_matches("-merge"))
                .collect(),
            None => vec!["strategic", "merge"],
        };
        let patch = kubectl.file("patch", object)?;
        let file = format!("--patch-file={patch}");
        let mut last = None;
        for kind in types {
            let kind = format!("--type={kind}");
            let mut args = [&["patch", "-f", "-", "-o", "json", &kind, &file], namespace].concat();
            if cx.check() {
                args.push("--dry-run=server");
            }
            let output = kubectl.run_with(object, &args)?;
            if output.ok() {
                return ObjectResult::from_comparison("patch", Some(before), &output);
            }
            // Objects of other people's kinds know no strategic merge.
            let unsupported = output.stderr_text().contains("not supported")
                || output.stderr_text().contains("UnsupportedMediaType");
            last = Some(output);
            if !unsupported {
                break;
            }
        }
        let failure = last.map(|output| output.check("kubectl patch failed"));
        match failure {
            Some(Err(failure)) => Err(failure),
            _ => Err(ModuleFailure::new("merge_type is empty")),
        }
    }

    fn delete(
        &self,
        cx: &ModuleContext,
        kubectl: &KubectlCommand<'_>,
        object: &Value,
        before: Value,
        namespace: &[&str],
    ) -> Result<ObjectResult, ModuleFailure> {
        if !cx.check() {
            let options = self.delete_options();
            let mut args = vec!["delete", "-f", "-", "--ignore-not-found", "--wait=false"];
            args.extend(options.iter().map(String::as_str));
            args.extend(namespace);
            kubectl
                .run_with(object, &args)?
                .check("kubectl delete failed")?;
        }
        Ok(ObjectResult {
            changed: true,
            method: "delete",
            before,
            result: json!({}),
            duration: None,
        })
    }

    fn delete_options(&self) -> Vec<String> {
        let of = |name: &str| self.delete_options.as_ref().and_then(|all| all.get(name));
        let grace = of("gracePeriodSeconds").map(|seconds| format!("--grace-period={seconds}"));
        let cascade = of("propagationPolicy")
            .and_then(Value::as_str)
            .map(|policy| format!("--cascade={}", policy.to_lowercase()));
        grace.into_iter().chain(cascade).collect()
    }

    fn delete_all(
        &self,
        cx: &ModuleContext,
        kubectl: &KubectlCommand<'_>,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let kind = self
            .kind
            .as_deref()
            .ok_or_else(|| ModuleFailure::new("delete_all needs kind"))?;
        let (group, version) = self
            .api_version
            .rsplit_once('/')
            .unwrap_or(("", &self.api_version));
        let kind = format!("{kind}.{version}.{group}");
        let mut selection = vec![kind.as_str()];
        if let Some(namespace) = &self.namespace {
            selection.extend(["--namespace", namespace]);
        }
        let labels = self.label_selectors.as_ref().map(|all| all.join(","));
        if let Some(labels) = labels.as_deref().filter(|text| !text.is_empty()) {
            selection.extend(["--selector", labels]);
        }
        let get = [
            &["get", "-o", "name", "--ignore-not-found"],
            selection.as_slice(),
        ]
        .concat();
        let there = kubectl.run(&get)?.check("kubectl can't list the objects")?;
        let changed = !there.stdout_text().trim().is_empty();
        if changed && !cx.check() {
            let options = self.delete_options();
            let mut args = [&["delete", "--ignore-not-found"], selection.as_slice()].concat();
            if labels.is_none() {
                args.push("--all");
            }
            args.extend(options.iter().map(String::as_str));
            kubectl.run(&args)?.check("kubectl delete failed")?;
        }
        let names: Vec<String> = there.stdout_text().lines().map(ToOwned::to_owned).collect();
        Ok(ModuleOutcome::changed(changed)
            .with("method", "delete")
            .with("result", json!({"items": names})))
    }
}

impl ObjectResult {
    fn unchanged(method: &'static str, result: Value) -> Self {
        Self {
            changed: false,
            method,
            before: json!({}),
            result,
            duration: None,
        }
    }

    /// The object that kubectl wrote, compared with the one before.
    fn from_comparison(
        method: &'static str,
        before: Option<Value>,
        output: &ProcessOutput,
    ) -> Result<Self, ModuleFailure> {
        let result = parse_output(&output.stdout_text())?;
        let changed = match &before {
            Some(before) => without_server_fields(before) != without_server_fields(&result),
            None => true,
        };
        Ok(Self {
            changed,
            method,
            before: before.unwrap_or(json!({})),
            result,
            duration: None,
        })
    }
}

/// An object without what the server writes of itself.
fn without_server_fields(object: &Value) -> Value {
    let mut object = object.clone();
    hide(
        &mut object,
        &[
            "metadata.resourceVersion",
            "metadata.managedFields",
            "metadata.generation",
            "status",
        ]
        .map(ToOwned::to_owned),
    );
    object
}

/// Takes fields away, named as `metadata.managedFields`.
pub(super) fn hide(object: &mut Value, fields: &[String]) {
    for field in fields {
        let (path, last) = field.rsplit_once('.').unwrap_or(("", field));
        let keys = path.split('.').filter(|key| !key.is_empty());
        let pointer: String = keys.map(|key| format!("/{key}")).collect();
        if let Some(Value::Object(map)) = object.pointer_mut(&pointer) {
            map.remove(last);
        }
    }
}
