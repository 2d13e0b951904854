//! Parses a component's command and settings from its static pod or its systemd unit, without I/O.
//! All input is untrusted text from a host.

use kopsrun_language::yaml::{self, YamlNode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The command, environment and mounts with which a component is started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentConfig {
    /// The image, if the component runs in a container.
    pub image: Option<String>,
    /// The program's path, as the component sees it, or `None` if the command doesn't start that
    /// program as a server.
    pub program: Option<String>,
    /// The flags in their order, as names without the leading dashes, and values. A flag without a
    /// value has `true`.
    pub flags: Vec<(String, String)>,
    /// The environment variables.
    pub environment: BTreeMap<String, String>,
    /// The name of the container, in the pod or in Docker.
    pub container: Option<String>,
    /// The working directory, from which relative paths start.
    pub directory: String,
    /// The mounts of a container or unit: each path inside, and its path on the host if it has one.
    /// It is `None` if the component sees the host's own paths.
    pub mounts: Option<Vec<(String, Option<String>)>>,
}

impl ComponentConfig {
    /// Returns the address and port at which an API server with these flags is reached on its host.
    pub fn listen_address(&self) -> (String, u16) {
        let address = self
            .flag("bind-address")
            .filter(|address| !["0.0.0.0", "::"].contains(address));
        let port = self.flag("secure-port").and_then(|port| port.parse().ok());
        (
            address.unwrap_or("127.0.0.1").to_owned(),
            port.unwrap_or(crate::kube::PORT),
        )
    }

    /// Returns the flag's last value, which is the one that counts.
    pub fn flag(&self, name: &str) -> Option<&str> {
        let found = self.flags.iter().rfind(|(flag, _)| flag == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Returns the host's path of a file that the component sees at `path`, or `None` if the file
    /// is not mounted from the host.
    pub fn host_path(&self, path: &str) -> Option<String> {
        let Some(mounts) = &self.mounts else {
            return Some(path.to_owned());
        };
        let below = mounts.iter().filter_map(|(inside, outside)| {
            let rest = Path::new(path).strip_prefix(inside).ok()?;
            Some((rest.to_str()?, outside))
        });
        let (rest, outside) = below.min_by_key(|(rest, _)| rest.len())?;
        Some(match rest {
            "" => outside.clone()?,
            rest => format!("{}/{rest}", outside.as_ref()?.trim_end_matches('/')),
        })
    }

    /// Reads the container named `program`, or else the first one. Returns `None` if the manifest is not a pod.
    pub fn from_pod(manifest: &str, program: &str) -> Option<Self> {
        let pod = parse_yaml(manifest)?;
        let spec = pod.get("spec")?;
        let containers = items(spec, "containers");
        let is_named = |container: &&YamlNode| text(container, "name") == Some(program);
        let container = containers.iter().find(is_named).or(containers.first())?;

        let variables: Vec<(&str, &str)> = items(container, "env")
            .iter()
            .filter_map(|entry| Some((text(entry, "name")?, text(entry, "value")?)))
            .collect();

        let mut words = Vec::new();
        let written = items(container, "command").iter();
        for word in written
            .chain(items(container, "args"))
            .filter_map(YamlNode::as_str)
        {
            let lookup = |name: &str| Some(variables.iter().rfind(|(known, _)| *known == name)?.1);
            let word = expand(word, "$(", ')', lookup);
            if is_whole_command(&word) {
                words.extend(split_words(&word));
            } else {
                words.push(word);
            }
        }

        let mounts = items(container, "volumeMounts").iter().filter_map(|mount| {
            let mut volumes = items(spec, "volumes").iter();
            let volume = volumes.find(|volume| text(volume, "name") == text(mount, "name"));
            let outside = volume.and_then(|volume| text(volume.get("hostPath")?, "path"));
            let outside = outside.map(|outside| match text(mount, "subPath") {
                None | Some("") => outside.to_owned(),
                Some(below) => format!("{}/{below}", outside.trim_end_matches('/')),
            });
            Some((text(mount, "mountPath")?.to_owned(), outside))
        });

        Some(Self {
            image: text(container, "image").map(str::to_owned),
            program: find_program(&words, program),
            flags: parse_flags(&words),
            environment: variables
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            container: text(container, "name").map(str::to_owned),
            directory: text(container, "workingDir").unwrap_or("/").to_owned(),
            mounts: Some(mounts.collect()),
        })
    }

    /// Reads a systemd unit. `unit` is its text followed by its drop-ins, and `environment` has the
    /// contents of its environment files. Returns `None` if it has no usable `ExecStart`.
    pub fn from_unit(unit: &str, environment: &[String], program: &str) -> Option<Self> {
        let (words, variables) = expand_unit(unit, environment)?;
        Some(Self::from_words(&words, variables, unit, program))
    }

    pub(super) fn from_words(
        words: &[String],
        environment: BTreeMap<String, String>,
        unit: &str,
        program: &str,
    ) -> Self {
        let directory = unit_values(unit, "WorkingDirectory").pop();
        Self {
            program: find_program(words, program),
            flags: parse_flags(words),
            environment,
            directory: directory.unwrap_or_else(|| "/".to_owned()),
            mounts: list_bind_mounts(unit),
            ..Self::default()
        }
    }
}

/// Returns the mounts from `BindPaths=SOURCE:DESTINATION` and `BindReadOnlyPaths` of
/// systemd.exec(5), or `None` if there are none. All other paths are the host's.
fn list_bind_mounts(unit: &str) -> Option<Vec<(String, Option<String>)>> {
    let lists = ["BindPaths", "BindReadOnlyPaths"]
        .map(|name| unit_values(unit, name))
        .concat()
        .join(" ");
    // The added mount of `/` on `/` maps all other paths to the host's.
    let binds = lists.split_whitespace().chain(["/:/"]).filter_map(|bind| {
        // A leading `-` only says that the source may be missing.
        let mut parts = bind.trim_start_matches('-').split(':').map(str::to_owned);
        let outside = parts.next();
        Some((parts.next()?, outside))
    });
    (!lists.is_empty()).then(|| binds.collect())
}

/// Expands the specifiers of systemd.unit(5) that are the same on every host.
pub(super) fn expand_specifiers(unit: &str, name: &str) -> String {
    let stem = name.trim_end_matches(".service");
    let prefix = stem.split('@').next().unwrap_or(stem);
    let mut known = vec![("%p", prefix), ("%S", "/var/lib"), ("%E", "/etc")];
    if prefix == stem {
        known.extend([("%n", name), ("%N", stem)]);
    }
    known
        .into_iter()
        .fold(unit.to_owned(), |text, (specifier, value)| {
            text.replace(specifier, value)
        })
}

/// Returns the first line of a unit that kopsrun can't follow to the component's settings or files:
/// an `EnvironmentFile` with a specifier or wildcard, another root directory, or an `ExecStart` that
/// is not understood, which `is_opaque` says. Returns `None` if there is no such line.
pub(super) fn find_unresolved(unit: &str, is_opaque: bool) -> Option<String> {
    let names = ["EnvironmentFile", "RootDirectory", "RootImage", "ExecStart"];
    names.into_iter().find_map(|name| {
        let value = unit_values(unit, name)
            .into_iter()
            .find(|value| match name {
                "EnvironmentFile" => value.contains(['%', '*', '?']),
                "ExecStart" => is_opaque,
                _ => true,
            })?;
        // Only the first word is shown, because arguments may be secret.
        Some(format!("{name}={:.200}", value.split_whitespace().next()?))
    })
}

/// Finds the word that starts `program`. With a subcommand, as in `etcd gateway`, it is not that component.
pub(super) fn find_program(words: &[String], program: &str) -> Option<String> {
    /// The characters that systemd accepts before the program in `ExecStart`.
    const EXEC_PREFIXES: [char; 5] = ['-', '@', ':', '+', '!'];

    let before_flags = words.iter().take_while(|word| !word.starts_with("--"));
    let mut before_flags = before_flags.map(|word| word.trim_start_matches(EXEC_PREFIXES));
    let found = before_flags
        .find(|word| !word.contains(' ') && word.rsplit('/').next() == Some(program))?;
    let has_subcommand = before_flags.any(|word| matches!(word, "gateway" | "grpc-proxy"));
    (!has_subcommand).then(|| found.to_owned())
}

/// Returns the expanded words of a unit's `ExecStart`, and the unit's variables. Returns `None` if
/// there is no `ExecStart`, or if it grows too long.
pub(super) fn expand_unit(
    unit: &str,
    environment: &[String],
) -> Option<(Vec<String>, BTreeMap<String, String>)> {
    let inline = unit_values(unit, "Environment");
    let inline = inline.iter().flat_map(|line| split_words(line));
    let of_files = environment.iter().flat_map(|text| assignments(text));
    let variables = collect_variables(inline.chain(of_files));
    let words = expand_command(unit_values(unit, "ExecStart").last()?, &variables)?;
    Some((words, variables))
}

/// Collects `NAME=value` pairs. The last value of each name wins.
pub(super) fn collect_variables(
    pairs: impl IntoIterator<Item = String>,
) -> BTreeMap<String, String> {
    let split = |pair: String| {
        let (name, value) = pair.split_once('=')?;
        Some((
            name.trim().trim_start_matches("export ").to_owned(),
            value.to_owned(),
        ))
    };
    pairs.into_iter().filter_map(split).collect()
}

/// Splits a command into words and expands its variables as systemd does: `${ONE}` stays one word,
/// and `$MANY` is split. Returns `None` if the command grows too long.
pub(super) fn expand_command(
    line: &str,
    variables: &BTreeMap<String, String>,
) -> Option<Vec<String>> {
    let lookup = |name: &str| Some(variables.get(name).map_or("", String::as_str));
    let mut words = Vec::new();
    for word in split_words(line) {
        match word.strip_prefix('$').filter(|name| !name.starts_with('{')) {
            Some(name) => words.extend(split_words(lookup(name)?)),
            None if is_whole_command(&word) => {
                words.extend(split_words(&expand(&word, "${", '}', lookup)));
            }
            None => words.push(expand(&word, "${", '}', lookup)),
        }
        if words.iter().map(String::len).sum::<usize>() > MAX_COMMAND_BYTES {
            return None;
        }
    }
    Some(words)
}

/// Returns true if one word holds a whole command, as in `sh -c 'exec kube-apiserver --flag'`.
fn is_whole_command(word: &str) -> bool {
    !word.starts_with('-') && word.contains(" --")
}

/// Limits an expanded command, in bytes, because variables could multiply a host's text.
const MAX_COMMAND_BYTES: usize = 64 << 10;

/// Returns the first YAML document, or `None` if there is no valid one. The error is dropped,
/// because it would quote the file, which may contain private keys.
pub fn parse_yaml(text: &str) -> Option<YamlNode> {
    let documents = yaml::parse(text, &Arc::from(Path::new("a file of a host")));
    documents.ok()?.into_iter().next()
}

/// Returns at most 512 items of the list under a key, or an empty slice if there is no list.
pub fn items<'a>(node: &'a YamlNode, key: &str) -> &'a [YamlNode] {
    let all = node.get(key).and_then(YamlNode::as_seq).unwrap_or_default();
    // YAML aliases can turn a short text into long lists.
    &all[..all.len().min(512)]
}

pub fn text<'a>(node: &'a YamlNode, key: &str) -> Option<&'a str> {
    node.get(key)?.as_str()
}

/// Splits a line into words as a shell does. A line with an unclosed quote has no words.
pub(super) fn split_words(line: &str) -> Vec<String> {
    host::words::split(&line.replace("\\\n", " ")).unwrap_or_default()
}

/// Replaces each variable, written between `open` and `close`, with its value. An unknown variable
/// stays as it is.
fn expand<'a>(
    word: &str,
    open: &str,
    close: char,
    lookup: impl Fn(&str) -> Option<&'a str>,
) -> String {
    let mut parts = word.split(open);
    let mut whole = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let known = part.split_once(close);
        match known.and_then(|(name, rest)| Some((lookup(name)?, rest))) {
            Some((value, rest)) if whole.len() < MAX_COMMAND_BYTES => whole.extend([value, rest]),
            _ => whole.extend([open, part]),
        }
    }
    whole
}

/// Returns the values of a setting as systemd collects them: an empty one drops those before it.
pub fn unit_values(unit: &str, name: &str) -> Vec<String> {
    let mut values = Vec::new();
    for line in logical_lines(unit).lines() {
        match line.split_once('=').filter(|(key, _)| key.trim() == name) {
            Some((_, value)) if value.trim().is_empty() => values.clear(),
            Some((_, value)) => values.push(value.trim().to_owned()),
            None => {}
        }
    }
    values
}

/// Returns the text without comments, and with continued lines joined.
pub(super) fn logical_lines(text: &str) -> String {
    let lines = text.lines().map(str::trim);
    let lines: Vec<&str> = lines.filter(|line| !line.starts_with(['#', ';'])).collect();
    lines.join("\n").replace("\\\n", " ")
}

/// Returns the `NAME=value` pairs of an environment file. A quoted value may span lines.
pub(super) fn assignments(file: &str) -> Vec<String> {
    let file = logical_lines(file);
    let mut rest = file.as_str();
    let mut pairs = Vec::new();
    while let Some((before, after)) = rest.split_once('=') {
        let name = before.lines().last().unwrap_or_default();
        let (end, after) = match after.chars().next() {
            Some(quote @ ('"' | '\'')) => (quote, &after[1..]),
            _ => ('\n', after),
        };
        let (value, after) = after.split_once(end).unwrap_or((after, ""));
        pairs.push(format!("{name}={value}"));
        rest = after;
    }
    pairs
}

pub(super) fn parse_flags(words: &[String]) -> Vec<(String, String)> {
    let mut words = words.iter().peekable();
    let mut flags = Vec::new();
    while let Some(word) = words.next() {
        // Go also accepts flags with one dash. A single letter is an option of a shell or of `nice`.
        let one_dash = || word.strip_prefix('-').filter(|flag| flag.len() > 2);
        let Some(flag) = word
            .strip_prefix("--")
            .or_else(one_dash)
            .filter(|flag| !flag.is_empty())
        else {
            continue;
        };

        let (name, value) = flag.split_once('=').unwrap_or_else(|| {
            let value = words.next_if(|next| !next.starts_with('-'));
            (flag, value.map_or("true", String::as_str))
        });
        flags.push((name.replace('_', "-"), value.to_owned()));
    }
    flags
}
