//! Finds the file paths in the flags of an API server, and in the files that those flags name.

use kopsrun_cluster::machine::config::parse_yaml;
use kopsrun_language::yaml::YamlNode;

/// The name endings of flags that name a file. New flags follow them too. Values would mislead:
/// `--etcd-prefix=/registry` is no file.
const ENDINGS: [&str; 5] = ["file", "config", "-certificate", "-authority", "-key"];
/// These flags have such an ending, but name no file that the API server reads.
const EXCEPTIONS: [&str; 2] = ["runtime-config", "log-file"];
const ADMISSION: &str = "admission-control-config-file";

/// Keys whose value is a file: in kubeconfigs, in the admission and authorization configuration, and in the egress selector's.
const FILE_KEYS: [&str; 8] = [
    "kubeConfigFile",
    "certificate-authority",
    "client-certificate",
    "client-key",
    "tokenFile",
    "caBundle",
    "clientCert",
    "clientKey",
];
/// Limits the YAML nodes that are visited, because aliases expand a short text into a huge tree.
const MAX_NODES: usize = 20_000;

/// Returns the file paths in the value of a flag. Empty if the flag names no file.
pub fn paths_of_flag<'a>(name: &str, value: &'a str) -> Vec<&'a str> {
    let paths = match name {
        // The value has the form `a.crt,a.key:example.org`.
        "tls-sni-cert-key" => value
            .split(':')
            .take(1)
            .flat_map(|pair| pair.split(','))
            .collect(),
        _ if EXCEPTIONS.contains(&name) => Vec::new(),
        _ if ENDINGS.iter().any(|ending| name.ends_with(ending)) => vec![value],
        _ => Vec::new(),
    };
    paths.into_iter().filter(|path| !path.is_empty()).collect()
}

/// Returns the paths in a file that `flag` names, as they are written. Only configuration files have any.
pub(crate) fn paths_in_file(flag: &str, content: &[u8]) -> Vec<String> {
    let is_settings = flag.ends_with("config") || flag.ends_with("config-file");
    if !is_settings {
        return Vec::new();
    }
    let text = std::str::from_utf8(content).ok();
    let Some(document) = text.and_then(parse_yaml) else {
        return Vec::new();
    };

    let mut pending: Vec<&YamlNode> = vec![&document];
    let mut paths = Vec::new();
    let mut next = 0;
    while pending.len() < MAX_NODES
        && let Some(node) = pending.get(next).copied()
    {
        next += 1;
        pending.extend(node.as_seq().unwrap_or_default());
        for (key, value) in node.as_map().unwrap_or_default() {
            let key = key.as_str().unwrap_or_default();
            let names_file = FILE_KEYS.contains(&key) || key == "path" && flag == ADMISSION;
            match value.as_str() {
                Some(path) if names_file && (1..=MAX_PATH_BYTES).contains(&path.len()) => {
                    paths.push(path.to_owned());
                }
                _ => pending.push(value),
            }
        }
    }
    paths
}

const MAX_PATH_BYTES: usize = 1024;

/// Returns an absolute path without `.` and `..`, like Go's `filepath.Join`. Returns `None` for a path that modules would expand, and for
/// /proc, /sys and /dev.
pub fn clean_path(directory: &str, path: &str) -> Option<String> {
    let directory = if path.starts_with('/') { "" } else { directory };
    let mut parts = Vec::new();
    for part in directory.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            name => parts.push(name),
        }
    }
    let path = format!("/{}", parts.join("/"));
    let is_plain =
        path.len() <= MAX_PATH_BYTES && !path.contains(|c: char| c == '$' || c.is_control());
    (is_plain && !["proc", "sys", "dev"].contains(parts.first()?)).then_some(path)
}
