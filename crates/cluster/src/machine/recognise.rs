//! Recognises the components in a host's inspection, without I/O.

use super::config::{self, ComponentConfig, parse_yaml, text, unit_values};
use super::layout::{ETCD_UNIT, MANIFESTS_ASIDE, TEMPORARY_ETCD};
use super::{ComponentKind, ComponentState, ComponentSupervisor, MachineModel, script};
use host::modules::inspect::{HostInspection, InspectedProcess, InspectedUnit};
use kopsrun_safe_types::foreign::HostPath;
use std::collections::BTreeSet;

/// Debian and Red Hat give lower ids to root and to services.
const FIRST_LOGIN_UID: u32 = 1000;

/// Collects the files that configure one component.
pub(super) struct FileCollector<'a> {
    inspection: &'a HostInspection,
    unread: &'a mut BTreeSet<String>,
    used: Vec<(String, String)>,
}

impl FileCollector<'_> {
    /// Returns a file's text, and records the file as used. Returns `None` if the file is missing
    /// or still has to be read, if the path is invalid, or if 32 files are in use already.
    pub(super) fn use_file(&mut self, path: &str) -> Option<String> {
        HostPath::new(path)?;
        let Some(text) = self.inspection.files.get(path) else {
            self.unread.insert(path.to_owned());
            return None;
        };
        if self.used.len() >= 32 {
            return None;
        }

        let text = text.clone()?;
        if self.used.iter().all(|(known, _)| known != path) {
            self.used.push((path.to_owned(), text.clone()));
        }
        Some(text)
    }
}

/// Returns the model, and the paths of the files that it needs and the inspection lacks.
pub(super) fn recognise(inspection: HostInspection) -> (MachineModel, BTreeSet<String>) {
    let mut components = Vec::new();
    let mut unread = BTreeSet::new();
    for kind in ComponentKind::ALL.into_iter().chain(ComponentKind::RUNTIME) {
        let mut states: Vec<ComponentState> = Vec::new();
        for unit in &inspection.units {
            states.extend(recognise_unit(&inspection, &mut unread, unit, kind));
        }
        states.extend(recognise_pods(&inspection, kind));

        // etcd and the kubelet may have a configuration file of their own.
        for state in &mut states {
            let mut files = FileCollector {
                inspection: &inspection,
                unread: &mut unread,
                used: Vec::new(),
            };
            let config = &state.config;
            let variable = config
                .environment
                .get("ETCD_CONFIG_FILE")
                .map(String::as_str);
            let path = match kind {
                ComponentKind::Etcd => config.flag("config-file").or(variable),
                ComponentKind::Kubelet => config.flag("config"),
                _ => None,
            };
            let path = path.filter(|path| !path.is_empty());
            state.config_file = path.and_then(|path| config.host_path(path));
            if let Some(path) = &state.config_file {
                files.use_file(path);
            }
            state.files.extend(files.used);
        }
        components.extend(states);
    }

    let is_supervised = |process: &InspectedProcess| {
        let mut supervised = components.iter().filter_map(|state| state.process.as_ref());
        // A script that starts the component may have the same name as the component.
        let mut units = components
            .iter()
            .filter_map(|state| state.supervisor.unit());
        supervised.any(|other| other.pid == process.pid)
            || units.any(|unit| process.unit.as_deref() == Some(unit))
    };
    let unsupervised = inspection.processes.iter().filter(|process| {
        let is_foreign_pod = process
            .container
            .as_ref()
            .is_some_and(|container| container.pod_uid.contains('-'));
        // kopsrun itself asks programs for their version, also while it inspects the machine.
        let is_server = config::find_program(&process.argv, &process.program).is_some()
            && !process.argv.iter().any(|word| word == "--version");
        process.has_host_network
            && process.uid < FIRST_LOGIN_UID
            && is_server
            && !process.directory.starts_with(TEMPORARY_ETCD)
            && !is_foreign_pod
            && !is_supervised(process)
    });

    let model = MachineModel {
        unsupervised: unsupervised.cloned().collect(),
        has_docker: inspection.tools.iter().any(|tool| tool == "docker"),
        has_openssl: inspection.tools.iter().any(|tool| tool == "openssl"),
        components,
        inspection,
    };
    (model, unread)
}

/// Returns the component of this kind that the unit starts, or `None` if it starts none. Adds the
/// files that still have to be read to `unread`.
fn recognise_unit(
    inspection: &HostInspection,
    unread: &mut BTreeSet<String>,
    unit: &InspectedUnit,
    kind: ComponentKind,
) -> Option<ComponentState> {
    let program = kind.program();
    let is_valid = |letter: char| letter.is_ascii_alphanumeric() || ":-_.@\\".contains(letter);
    if !unit.name.chars().all(is_valid) || unit.name.starts_with('-') || unit.name.len() > 255 {
        return None;
    }

    // Only a unit that turns out to be a component may have files read for it.
    let mut wanted = BTreeSet::new();
    let mut files = FileCollector {
        inspection,
        unread: &mut wanted,
        used: Vec::new(),
    };
    let texts: Vec<String> = unit
        .paths
        .iter()
        .filter_map(|path| files.use_file(path))
        .collect();
    let whole = config::expand_specifiers(&texts.join("\n"), &unit.name);
    let environment = unit_values(&whole, "EnvironmentFile");
    let environment = environment
        .iter()
        .filter_map(|path| files.use_file(path.trim_start_matches('-')));
    let environment: Vec<String> = environment.collect();
    let (mut words, mut variables) = config::expand_unit(&whole, &environment)?;

    let first = words
        .first()?
        .trim_start_matches(['-', '@', ':', '+', '!'])
        .to_owned();
    let mut script = None;
    // A program is not fetched to see whether it is a script: the agent sends the scripts that units start.
    if matches!(inspection.files.get(&first), Some(Some(text)) if text.starts_with("#!"))
        && let Some(text) = files.use_file(&first)
    {
        words = script::follow_script(&text, &words[1..], &mut variables, program, &mut files)
            .unwrap_or_default();
        script = Some(first);
    } else if let Some(commands) = script::find_inline_script(&whole)
        && let Some(inline_words) =
            script::follow_script(&commands, &[], &mut variables, program, &mut files)
    {
        words = inline_words;
    }

    let config = match script::parse_docker_run(&words, &variables, program, &mut files) {
        Some(config) => config,
        None => ComponentConfig::from_words(&words, variables, &whole, program),
    };

    let is_own = |process: &&InspectedProcess| match (&config.container, &process.container) {
        (Some(name), Some(container)) => container.name == *name && container.pod_uid.is_empty(),
        (None, None) => process.unit.as_ref() == Some(&unit.name),
        _ => false,
    };
    let process = find_process(inspection, program, is_own).filter(|process| {
        config::find_program(&process.argv, program).is_some() || process.argv.is_empty()
    });

    // A job such as `mkdir /var/lib/kubelet` or `systemctl restart etcd` only names the program.
    let is_job =
        config.image.is_none() && unit_values(&whole, "Type").pop().as_deref() == Some("oneshot");
    let is_component =
        config.program.is_some() && !is_job || process.is_some() && unit.name.contains(program);
    let used = files.used;
    // An enabled etcd.service counts as a member even if its command isn't understood.
    let is_opaque =
        !is_component && kind == ComponentKind::Etcd && unit.name == ETCD_UNIT && unit.is_enabled;
    if !is_component && !is_opaque {
        return None;
    }

    unread.extend(wanted);
    let name = unit.name.clone();
    Some(ComponentState {
        kind,
        supervisor: match config.image {
            Some(_) => ComponentSupervisor::ContainerOf(name),
            None => ComponentSupervisor::Unit(name),
        },
        is_enabled: unit.is_enabled,
        is_active: unit.is_active || process.is_some(),
        user: unit_values(&whole, "User")
            .pop()
            .unwrap_or_else(|| "root".to_owned()),
        unresolved: config::find_unresolved(&whole, is_opaque),
        config,
        process,
        files: used,
        script,
        config_file: None,
        copies: Vec::new(),
    })
}

/// Returns the newest matching process, because a script with the program's name starts before the program.
fn find_process(
    inspection: &HostInspection,
    program: &str,
    is_own: impl FnMut(&&InspectedProcess) -> bool,
) -> Option<InspectedProcess> {
    let named = inspection
        .processes
        .iter()
        .filter(|process| process.program == program);
    let is_shell = |process: &InspectedProcess| process.executable.ends_with("sh");
    let own = named.filter(is_own).filter(|process| !is_shell(process));
    own.max_by_key(|process| (process.started, process.pid))
        .cloned()
}

/// Returns the static pods of this kind. Further manifests of the same pod become its `copies`.
fn recognise_pods(inspection: &HostInspection, kind: ComponentKind) -> Vec<ComponentState> {
    let program = kind.program();
    let mut manifests: Vec<&String> = inspection
        .manifests
        .iter()
        .filter(|path| HostPath::new(path).is_some())
        .collect();
    // The installer's own file comes first, wherever it is now. Then come the files that the
    // kubelet reads.
    manifests.sort_by_key(|path| {
        (
            !path.ends_with(&format!("/{program}.yaml")),
            path.starts_with(MANIFESTS_ASIDE),
        )
    });

    let mut pods: Vec<(String, ComponentState)> = Vec::new();
    for path in manifests {
        let Some(Some(manifest)) = inspection.files.get(path) else {
            continue;
        };
        let config = ComponentConfig::from_pod(manifest, program);
        let is_component = |config: &ComponentConfig| {
            config.program.is_some() || config.container.as_deref() == Some(program)
        };
        let Some((config, pod)) = config.filter(is_component).zip(parse_yaml(manifest)) else {
            continue;
        };

        let metadata = |key| text(pod.get("metadata")?, key);
        let name = metadata("name").unwrap_or_default();
        let namespace = metadata("namespace").unwrap_or("default");
        let is_enabled = !path.starts_with(MANIFESTS_ASIDE);
        if let Some((_, first)) = pods.iter_mut().find(|(known, _)| known == name) {
            if is_enabled {
                first.copies.push(path.clone());
            }
            continue;
        }

        // The API server gives a pod a UUID. The kubelet gives a static pod a hash, which has no dashes.
        let is_own = |process: &&InspectedProcess| {
            process.container.as_ref().is_some_and(|container| {
                Some(&container.name) == config.container.as_ref()
                    && container.pod_namespace == namespace
                    && container.pod_name.starts_with(&format!("{name}-"))
                    && !container.pod_name.starts_with(&format!("{name}-events-"))
                    && !container.pod_uid.is_empty()
                    && !container.pod_uid.contains('-')
            })
        };
        let process = find_process(inspection, program, is_own);

        let state = ComponentState {
            kind,
            supervisor: ComponentSupervisor::StaticPod(path.clone()),
            is_enabled,
            is_active: process.is_some(),
            user: "root".to_owned(),
            config,
            process,
            files: vec![(path.clone(), manifest.clone())],
            script: None,
            unresolved: None,
            config_file: None,
            copies: Vec::new(),
        };
        pods.push((name.to_owned(), state));
    }
    pods.into_iter().map(|(_, state)| state).collect()
}
