//! Removes the secrets from a machine model, so that it can go into a bug report.
//!
//! Flags and settings keep their names. A value is kept only if it is plain, and if its name doesn't
//! sound secret. The name must also be a known one, or say what kind of value it has.
//! Units, scripts, environment files and manifests lose their whole text.

use super::{ComponentConfig, ComponentKind, ComponentState, MachineModel, config};
use crate::etcd::etcd_flags::{classify_flag, flag_of_setting};
use crate::kube::Redact;
use host::modules::inspect::{HostInspection, InspectedProcess};
use serde_json::Value as Json;
use std::collections::BTreeMap;

/// The keys of the kubelet's configuration file, of all levels, separated by white space.
pub const KUBELET_KEYS: &str = include_str!("kubelet_keys.txt");

const HIDDEN: &str = "hidden";
const SECRET_WORDS: [&str; 8] = [
    "pass",
    "secret",
    "token",
    "credential",
    "header",
    "discovery",
    "key",
    "data",
];
const PATH_WORDS: [&str; 4] = ["file", "dir", "path", "config"];

/// The last words of the flags whose values are no secrets.
const HARMLESS_KINDS: &str = "address addresses backend cgroups cidr controllers count deadline dns domain driver duration \
    endpoint gates image interval ip ipv4 ipv6 issuer mode name override overrides period plugins port prefix range runtime seconds \
    servers size threshold timeout ttl type types v";

/// Returns true for text that consists of names, numbers, paths, and URLs without a login or a
/// query.
pub fn is_plain_text(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_./:,=[]*<%".contains(c))
}

fn redact_value(name: &str, value: &str) -> String {
    let name = name.to_ascii_lowercase();
    let is_path = value.starts_with('/')
        && (name.ends_with("key") || PATH_WORDS.iter().any(|word| name.contains(word)))
        && (value.contains('.') || !name.ends_with("key"));
    let is_switch = matches!(value, "" | "true" | "false");
    let sounds_secret = SECRET_WORDS.iter().any(|word| name.contains(word));

    if is_plain_text(value) && !has_url_path(value) && (is_path || is_switch || !sounds_secret) {
        value.to_owned()
    } else {
        HIDDEN.to_owned()
    }
}

/// Returns true if a URL in the value has a path, which may be a token.
fn has_url_path(value: &str) -> bool {
    let mut urls = value.split(',').filter_map(|url| url.split_once("://"));
    urls.any(|(scheme, rest)| scheme != "unix" && rest.trim_end_matches('/').contains('/'))
}

/// Like [`redact_value`], for a flag that may be any program's. `name` is empty for a word that
/// follows no flag.
fn redact_flag(name: &str, value: &str) -> String {
    let flag = name.trim_start_matches('-');
    let kind = flag.rsplit(['-', '_']).next().unwrap_or_default();
    let is_named_path = flag.is_empty()
        || ["certificate", "key"].contains(&kind)
        || PATH_WORDS.iter().any(|word| flag.contains(word));
    let is_known = classify_flag(flag).is_some()
        || HARMLESS_KINDS.split_whitespace().any(|known| known == kind)
        || is_named_path && value.starts_with('/')
        || ["", "true", "false"].contains(&value.to_ascii_lowercase().as_str());
    if is_known {
        redact_value(name, value)
    } else {
        HIDDEN.to_owned()
    }
}

/// Keeps only the values of the variables that etcd knows. Any other may hold credentials.
fn redact_environment(environment: &mut BTreeMap<String, String>) {
    for (name, value) in environment {
        let flag = name.strip_prefix("ETCD_").map(flag_of_setting);
        *value = if flag.is_some_and(|flag| classify_flag(&flag).is_some()) {
            redact_value(name, value)
        } else {
            HIDDEN.to_owned()
        };
    }
}

fn redact_process(process: &mut InspectedProcess) {
    // A word that is no flag may be the value of the flag before it.
    let mut flag = String::new();
    for (index, word) in process.argv.iter_mut().enumerate() {
        // A word such as `--password hunter2` is a piece of a command line, not the name of a flag.
        let is_flag = word.starts_with('-') && word.split('=').next().is_some_and(is_plain_text);
        if index == 0 && !is_flag {
            *word = redact_value("", word);
        } else if !is_flag {
            *word = redact_flag(&std::mem::take(&mut flag), word);
        } else if let Some((name, value)) = word.split_once('=') {
            *word = format!("{name}={}", redact_flag(name, value));
        } else {
            flag.clone_from(word);
        }
    }
    redact_environment(&mut process.environment);
}

fn redact_config(config: &mut ComponentConfig) {
    for (name, value) in &mut config.flags {
        *value = redact_flag(name, value);
        if !is_plain_text(name) {
            HIDDEN.clone_into(name);
        }
    }
    redact_environment(&mut config.environment);
}

/// Returns true if the configuration file of this kind of component may have the key.
fn is_known_key(kind: ComponentKind, key: &str) -> bool {
    match (kind, key) {
        (ComponentKind::Etcd, "client-transport-security" | "peer-transport-security")
        | (ComponentKind::Kubelet, "apiVersion" | "kind") => true,
        (ComponentKind::Etcd, _) => classify_flag(key).is_some(),
        (ComponentKind::Kubelet, _) => KUBELET_KEYS.split_whitespace().any(|known| known == key),
        _ => false,
    }
}

/// `path` has the keys that lead to `setting`, and `is_known` is true if all of them are known.
fn redact_setting(kind: ComponentKind, path: &str, is_known: bool, setting: &mut Json) {
    match setting {
        Json::String(_) | Json::Number(_) if !is_known => *setting = HIDDEN.into(),
        Json::String(value) => *value = redact_value(path, value),
        Json::Array(items) => {
            for item in items {
                redact_setting(kind, path, is_known, item);
            }
        }
        Json::Object(fields) => {
            for (name, field) in fields {
                let is_known = is_known && is_known_key(kind, name);
                redact_setting(kind, &format!("{path}.{name}"), is_known, field);
            }
        }
        _ => {}
    }
}

/// Returns the settings as JSON, which is YAML too, or an empty text if the file has none.
fn redact_config_file(kind: ComponentKind, text: &str) -> String {
    let document = config::parse_yaml(text).and_then(|document| document.value().ok());
    match document.map(|document| document.to_json()) {
        Some(mut settings) if settings.is_object() => {
            redact_setting(kind, "", true, &mut settings);
            settings.to_string()
        }
        _ => String::new(),
    }
}

fn redact_component(component: &mut ComponentState) {
    redact_config(&mut component.config);
    component.process.iter_mut().for_each(redact_process);
    if let Some(line) = &mut component.unresolved {
        HIDDEN.clone_into(line);
    }

    for (path, text) in &mut component.files {
        *text = if component.config_file.as_ref() == Some(path) {
            redact_config_file(component.kind, text)
        } else {
            String::new()
        };
    }
}

impl Redact for MachineModel {
    fn redact(mut self) -> Self {
        self.components.iter_mut().for_each(redact_component);
        self.unsupervised.iter_mut().for_each(redact_process);
        self.inspection
            .processes
            .iter_mut()
            .for_each(redact_process);
        self.inspection = HostInspection {
            files: BTreeMap::new(),
            ..self.inspection
        };
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_may_be_secret_are_hidden() {
        for (name, value) in [
            ("ETCD_INITIAL_CLUSTER_TOKEN", "hunter2"),
            ("discovery", "https://discovery.etcd.io/hunter2"),
            ("server", "https://admin:hunter2@example.org"),
            ("url", "https://example.org/?key=hunter2"),
            ("client-key", "/hunter2AbC"),
            (".staticPodURLHeader.Authorization", "hunter2"),
        ] {
            assert_eq!(redact_value(name, value), HIDDEN, "{name}");
        }

        for (name, value) in [
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("token-auth-file", "/etc/kubernetes/tokens"),
            ("kubelet-client-key", "/etc/kubernetes/pki/client.key"),
            ("enable-bootstrap-token-auth", "true"),
            (
                "initial-cluster",
                "a=https://[fd00::1]:2380,b=https://b:2380",
            ),
        ] {
            assert_eq!(redact_value(name, value), value);
        }
    }

    #[test]
    fn a_flag_keeps_its_value_only_if_it_is_known_to_be_harmless() {
        for (name, value) in [
            ("--pwd", "hunter2"),
            ("pin", "4711"),
            ("login", "/hunter2"),
            ("", "hunter2"),
            ("hook-endpoint", "https://chat.example.org/hooks/hunter2"),
        ] {
            assert_eq!(redact_flag(name, value), HIDDEN, "{name}");
        }

        for (name, value) in [
            ("--node-ip", "10.0.0.1"),
            ("etcd-servers", "https://a:2379,https://b:2379/"),
            ("container-runtime-endpoint", "unix:///run/crio/crio.sock"),
            ("kubelet-client-certificate", "/etc/kubernetes/a.crt"),
            ("initial-cluster-state", "existing"),
            ("anonymous-auth", "True"),
        ] {
            assert_eq!(redact_flag(name, value), value);
        }
    }

    #[test]
    fn a_password_in_the_same_word_as_its_flag_is_hidden() {
        let mut process = InspectedProcess::default();
        process.argv.push("--password hunter2".to_owned());
        let mut config = ComponentConfig::default();
        let flag = ("password hunter2".to_owned(), "true".to_owned());
        config.flags.push(flag);

        redact_process(&mut process);
        redact_config(&mut config);

        assert_eq!(process.argv, [HIDDEN]);
        assert_eq!(config.flags[0].0, HIDDEN);
    }

    #[test]
    fn a_variable_that_only_looks_like_one_of_etcd_is_hidden() {
        let variables = [("ETCD_NAME", "etcd1"), ("ETCD_BACKUP_LOGIN", "hunter2")];
        let owned = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let mut environment = BTreeMap::from(owned);

        redact_environment(&mut environment);

        assert_eq!(environment["ETCD_NAME"], "etcd1");
        assert_eq!(environment["ETCD_BACKUP_LOGIN"], HIDDEN);
    }

    #[test]
    fn a_value_in_a_word_of_its_own_is_hidden_too() {
        let mut process = InspectedProcess {
            argv: ["kubelet", "--v", "2", "--password", "hunter2"]
                .map(str::to_owned)
                .into(),
            environment: [("KUBELET_LOGIN".to_owned(), "hunter2".to_owned())].into(),
            ..InspectedProcess::default()
        };

        redact_process(&mut process);

        assert_eq!(process.argv.join(" "), "kubelet --v 2 --password hidden");
        assert_eq!(process.environment["KUBELET_LOGIN"], HIDDEN);
    }

    #[test]
    fn a_configuration_file_keeps_only_the_values_of_known_keys() {
        let etcd = "name: etcd1\nlogin: hunter2\npin: 4711\n\
            peer-transport-security: {cert-file: /peer.crt, login: hunter2}\n";
        let kubelet = "staticPodPath: /pods\nbackup: {address: hunter2}\n\
            authentication: {login: [hunter2], x509: {clientCAFile: /ca.crt}}\n";

        let text = redact_config_file(ComponentKind::Etcd, etcd)
            + &redact_config_file(ComponentKind::Kubelet, kubelet);

        for kept in ["etcd1", "/peer.crt", "/pods", "/ca.crt", "login"] {
            assert!(text.contains(kept), "{kept}: {text}");
        }
        assert!(!text.contains("hunter2"), "{text}");
        assert!(!text.contains("4711"), "{text}");
    }
}
