//! Finds the cluster's member among the etcd instances of a machine, reads its settings in etcd's
//! own order of precedence, and lists the obstacles to restarting it.

use super::etcd_flags::{EtcdFlagClass, classify_flag, flag_of_setting, setting_of_flag};
use super::etcd_settings::EtcdSettings;
use crate::host_access::HostAccess;
use crate::machine::config::parse_yaml;
use crate::machine::{
    ComponentConfig, ComponentKind, ComponentState, ComponentSupervisor, LayoutObstacle,
    MachineModel, edit,
};
use kopsrun_language::yaml::YamlNode;
use kopsrun_safe_types::foreign::HostPath;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The settings that identify a member. If one of them changes, etcd restarts as another member or
/// with other data.
const IDENTITY: [&str; 5] = [
    "NAME",
    "DATA_DIR",
    "WAL_DIR",
    "INITIAL_ADVERTISE_PEER_URLS",
    "ADVERTISE_CLIENT_URLS",
];

/// The specifiers of systemd.unit(5) that appear in names and paths, and differ from host to host.
const SPECIFIERS: [&str; 9] = ["%H", "%l", "%m", "%i", "%I", "%n", "%N", "%d", "%h"];

/// The role of an etcd cluster within a Kubernetes cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EtcdClusterKind {
    #[default]
    Main,
    /// The etcd for events of kubespray's `etcd_events_cluster_setup`. Its units have `events` in
    /// their names.
    Events,
}

/// One etcd on one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdInstance {
    pub state: ComponentState,
    /// The settings of the running process, or of the next start if etcd is stopped.
    pub settings: EtcdSettings,
    /// The settings of the next start.
    pub configured: EtcdSettings,
    pub machine: Arc<MachineModel>,
    /// The supervisor of another etcd on the host that is equally likely to be the member.
    rival: Option<ComponentSupervisor>,
}

/// Every etcd of one host.
#[derive(Debug, Clone)]
pub struct EtcdInstances {
    pub member: Option<EtcdInstance>,
    /// The etcds of other clusters that are in use, such as kubespray's etcd for events.
    pub others: Vec<EtcdInstance>,
    pub machine: Arc<MachineModel>,
}

impl EtcdInstances {
    /// # Errors
    /// The host can't be read.
    pub async fn read(host_access: &dyn HostAccess) -> io::Result<Self> {
        let machine = MachineModel::read(host_access).await?;
        Ok(Self::from_machine(machine, host_access.etcd_cluster()))
    }

    /// Picks the member of the cluster `kind` among the machine's etcd instances.
    pub fn from_machine(machine: MachineModel, kind: EtcdClusterKind) -> Self {
        let machine = Arc::new(machine);
        let all = machine
            .instances(ComponentKind::Etcd)
            .map(|state| EtcdInstance::new(state, &machine));
        // A package installs a unit without settings even where its etcd is not used. Skip those.
        let mut all: Vec<EtcdInstance> = all
            .filter(|etcd| {
                etcd.state.is_active
                    || !etcd.settings.client_urls().is_empty()
                    || etcd.state.is_enabled && etcd.find_unresolved().is_some()
            })
            .collect();

        // The instance that is most likely the member comes first.
        all.sort_by_key(|etcd| {
            let is_aside = etcd.state.is_pod() && !etcd.state.is_enabled;
            (
                etcd.cluster_kind() != kind,
                !etcd.state.has_usual_name(),
                !etcd.state.is_active,
                !etcd.state.is_enabled,
                !is_aside,
            )
        });

        let mut all = all.into_iter().peekable();
        let mut member = all.next_if(|etcd| etcd.cluster_kind() == kind);
        let others: Vec<EtcdInstance> = all.filter(|etcd| etcd.state.is_in_use()).collect();
        if let Some(member) = member
            .as_mut()
            .filter(|etcd| !(etcd.state.has_usual_name() && etcd.state.is_in_use()))
        {
            let rival = others.iter().find(|other| other.cluster_kind() == kind);
            member.rival = rival.map(|other| other.state.supervisor.clone());
        }

        Self {
            member,
            others,
            machine,
        }
    }

    /// Returns true if the member runs or is about to, if another etcd in use may be the member, or
    /// if an etcd runs without a supervisor.
    pub fn may_run(&self) -> bool {
        self.member
            .as_ref()
            .is_some_and(|member| member.state.is_active || member.rival.is_some())
            || self.unsupervised_pid().is_some()
    }

    /// Returns the pid of the member's process, or of an etcd that has no supervisor.
    pub fn pid(&self) -> Option<u32> {
        let own = self
            .member
            .as_ref()
            .and_then(|member| member.state.process.as_ref());
        own.map(|process| process.pid).or(self.unsupervised_pid())
    }

    fn unsupervised_pid(&self) -> Option<u32> {
        let mut all = self.machine.unsupervised.iter();
        all.find(|process| process.program == "etcd")
            .map(|process| process.pid)
    }

    /// Returns the member, or `None` if no etcd was set up on the host.
    ///
    /// # Errors
    /// An etcd runs that no known supervisor has started. The member then exists, but its settings
    /// are unknown.
    pub fn into_member(self) -> io::Result<Option<EtcdInstance>> {
        match (self.unsupervised_pid(), self.member) {
            (Some(pid), None) => Err(io::Error::other(format!(
                "etcd runs as process {pid}, but no systemd unit, static pod or Docker container of a unit starts it, so its settings are unknown"
            ))),
            (_, member) => Ok(member),
        }
    }
}

impl EtcdInstance {
    fn new(state: &ComponentState, machine: &Arc<MachineModel>) -> Self {
        let configured = read_settings(state, &state.config);
        let running = state
            .running_config()
            .map(|config| read_settings(state, &config));
        Self {
            state: state.clone(),
            settings: running.unwrap_or_else(|| configured.clone()),
            configured,
            machine: Arc::clone(machine),
            rival: None,
        }
    }

    pub fn cluster_kind(&self) -> EtcdClusterKind {
        if self.state.supervisor.file_name().contains("events") {
            EtcdClusterKind::Events
        } else {
            EtcdClusterKind::Main
        }
    }

    /// Finds another etcd process that no known supervisor has started, and that none would stop.
    fn find_unsupervised(&self) -> Option<LayoutObstacle> {
        let mut all = self.machine.unsupervised.iter();
        let process = all.find(|other| other.program == "etcd" && !self.state.may_own(other))?;
        Some(LayoutObstacle {
            reason: format!(
                "an etcd runs as process {}, which {} has not started",
                process.pid, self.state.supervisor
            ),
            hint: format!(
                "end process {}; if it is the member, start {} in its place",
                process.pid, self.state.supervisor
            ),
            spoils_copy: false,
            prevents_stop: true,
        })
    }

    /// Finds a setting that contains a systemd specifier such as `%H`, and returns its name and the
    /// specifier. The actual value is known only while etcd runs, and only on this host.
    fn find_specifier(&self) -> Option<(&String, &str)> {
        let is_place = |name: &str| {
            name == "NAME"
                || ["_FILE", "_DIR", "_URLS"]
                    .iter()
                    .any(|end| name.ends_with(end))
        };
        let values = self.configured.values.iter();
        let mut values = values.filter(|(name, _)| is_place(name) && !self.state.is_pod());
        values.find_map(|(name, value)| {
            let specifier = SPECIFIERS
                .into_iter()
                .find(|specifier| value.contains(specifier))?;
            Some((name, specifier))
        })
    }

    /// Returns the line of the unit, or the script, that hides the settings of the next start.
    /// Returns `None` if the settings are known.
    fn find_unresolved(&self) -> Option<&String> {
        let script = if self.configured.client_urls().is_empty() {
            self.state.script.as_ref()
        } else {
            None
        };
        self.state.unresolved.as_ref().or(script)
    }

    /// Lists the obstacles to restarting this etcd.
    pub fn obstacles(&self) -> Vec<LayoutObstacle> {
        // All other checks would rely on wrong settings.
        if let Some(cause) = self.find_unresolved() {
            return vec![LayoutObstacle {
                reason: format!("kopsrun can't follow {cause} in {}, so etcd's settings or files are unknown", self.state.supervisor),
                hint: "let the unit start etcd itself on the host's file system, with its settings in an EnvironmentFile that has a plain path".to_owned(),
                spoils_copy: true,
                prevents_stop: true,
            }];
        }

        let state = &self.state;
        let mut found: Vec<_> = self.find_unsupervised().into_iter().collect();
        found.extend(self.machine.supervisor_obstacles(state));
        found.extend(self.rival.as_ref().map(|rival| LayoutObstacle {
            reason: format!(
                "both {} and {rival} are an etcd, and either may be the cluster's member",
                state.supervisor
            ),
            hint: "remove the one that is no longer needed, or enable the member".to_owned(),
            spoils_copy: true,
            prevents_stop: true,
        }));
        found.extend(self.list_setting_obstacles());
        found.extend(self.list_identity_obstacles());
        found
    }

    /// Lists the settings of the next start that are dangerous, or that kopsrun can't interpret.
    fn list_setting_obstacles(&self) -> Vec<LayoutObstacle> {
        let file = &self.configured.file;
        let state = &self.state;
        let mut found = Vec::new();
        let mut add = |reason: String, hint: String, spoils_copy| {
            found.push(LayoutObstacle {
                reason,
                hint,
                spoils_copy,
                prevents_stop: false,
            });
        };

        if self.configured.is_on("FORCE_NEW_CLUSTER") {
            let reason =
                "etcd has force-new-cluster set: its next start splits it from the other members";
            let place = state
                .files
                .iter()
                .rfind(|(_, text)| flag_of_setting(text).contains("force-new-cluster"));
            add(
                reason.to_owned(),
                format!(
                    "remove the setting from {}",
                    place.map_or(file, |(path, _)| path)
                ),
                false,
            );
        }

        if let Some((name, specifier)) = self.find_specifier() {
            add(
                format!(
                    "etcd's {} has systemd's specifier {specifier}",
                    flag_of_setting(name)
                ),
                format!(
                    "write its value in place of {specifier} in the files of {}",
                    state.supervisor
                ),
                true,
            );
        }

        if self
            .configured
            .get("PROXY")
            .is_some_and(|mode| mode != "off")
        {
            add(
                "etcd has proxy set, so it is no member".to_owned(),
                "take the host out of the group 'etcd'".to_owned(),
                true,
            );
        }

        if let Some((flag, _)) = state
            .config
            .flags
            .iter()
            .find(|(flag, _)| classify_flag(flag).is_none())
        {
            add(
                format!("etcd has the flag --{flag:.80}, which kopsrun doesn't know"),
                format!("remove it from {file}, or use a newer kopsrun"),
                true,
            );
        }
        found
    }

    /// Lists the problems with the member's identity: a setting that a restart would change, and
    /// data that is not in a plain directory of the host.
    fn list_identity_obstacles(&self) -> Vec<LayoutObstacle> {
        let file = &self.configured.file;
        let mut found = Vec::new();
        let mut add = |reason: String, hint: String| {
            found.push(LayoutObstacle {
                reason,
                hint,
                spoils_copy: true,
                prevents_stop: false,
            });
        };

        if let Some(name) = IDENTITY
            .iter()
            .find(|name| self.settings.get(name) != self.configured.get(name))
        {
            let [now, next] = [&self.settings, &self.configured]
                .map(|settings| settings.get(name).unwrap_or("unset"));
            let reason = format!(
                "etcd runs with {} {now:.200}, but its files give it {next:.200}",
                flag_of_setting(name)
            );
            add(
                reason,
                format!(
                    "write the value that it runs with into {file}, without a variable or a command"
                ),
            );
        }

        for name in ["DATA_DIR", "WAL_DIR"] {
            if self
                .settings
                .get(name)
                .is_some_and(|path| !is_plain_directory(path))
            {
                let reason = format!(
                    "etcd's {} is no plain directory of the host",
                    flag_of_setting(name)
                );
                add(
                    reason,
                    "give etcd an absolute path, and a container a volume of the host for it"
                        .to_owned(),
                );
            }
        }
        found
    }

    /// Changes settings in this member's `files`, which the caller may have edited already. A value
    /// of `None` removes the setting.
    ///
    /// # Errors
    /// A setting doesn't have the wanted value after the edit. The error is the name of its flag.
    pub fn edit_files(
        &self,
        mut files: Vec<(String, String)>,
        wanted: &[(String, Option<String>)],
    ) -> Result<Vec<(String, String)>, String> {
        let read = |files: &[(String, String)]| {
            let machine = self.machine.with_files(files);
            let state = machine
                .instances(ComponentKind::Etcd)
                .find(|state| state.supervisor == self.state.supervisor);
            state
                .map(|state| read_settings(state, &state.config))
                .unwrap_or_default()
        };
        let differs = |settings: &EtcdSettings, (name, value): &(String, Option<String>)| {
            settings.get(name) != value.as_deref().filter(|value| !value.is_empty())
        };

        let before = read(&files);
        for (name, value) in wanted.iter().filter(|setting| differs(&before, setting)) {
            self.edit_setting(&mut files, name, value.as_deref());
        }

        let after = read(&files);
        match wanted.iter().find(|setting| differs(&after, setting)) {
            Some((name, _)) => Err(flag_of_setting(name)),
            None => Ok(files),
        }
    }

    /// Changes or removes a setting wherever `files` assign it. If none does, adds it to the file
    /// that holds most settings.
    fn edit_setting(&self, files: &mut [(String, String)], name: &str, value: Option<&str>) {
        let flag = flag_of_setting(name);
        let variable = format!("ETCD_{name}");
        // A flag such as `--name=${ETCD_NAME}` follows its variable, so it must not be replaced.
        let is_indirect = files
            .iter()
            .any(|(_, text)| text.contains(&format!("${{{variable}}}")));

        let mut is_found = false;
        if self.state.config_file.is_none() {
            for (_, text) in files.iter_mut() {
                // `docker run` has a `--name` flag of its own, which must not be replaced.
                let is_dockers = name == "NAME" && self.state.config.flag("name").is_none();
                let flags = (!is_dockers && !is_indirect).then(|| format!("--{flag}"));
                for prefix in flags.iter().chain([&variable]) {
                    if let Some(edited) = edit::replace_assignment(text, prefix, value) {
                        is_found = true;
                        *text = edited;
                    }
                }
            }
        }

        let Some((path, text)) = files
            .iter_mut()
            .find(|(path, _)| *path == self.configured.file)
        else {
            return;
        };
        *text = match value {
            _ if self.state.config_file.is_some() => edit::set_yaml_key(text, &flag, value),
            Some(_) if is_found => return,
            None => return,
            Some(value) if self.state.is_pod() => {
                edit::append_pod_flag(text, &flag, value).unwrap_or_else(|| text.clone())
            }
            Some(value) if text.contains("[Service]\n") => text.replacen(
                "[Service]\n",
                &format!("[Service]\nEnvironment={variable}={value}\n"),
                1,
            ),
            Some(value) if self.state.script.as_ref() == Some(path) => {
                text.replacen('\n', &format!("\nexport {variable}={value}\n"), 1)
            }
            Some(value) => format!("{}\n{variable}={value}\n", text.trim_end()),
        };
    }

    /// Returns the names of the configured settings that are meant for a single start.
    pub fn one_start_settings(&self) -> impl Iterator<Item = &String> {
        let names = self.configured.values.keys();
        names.filter(|name| classify_flag(&flag_of_setting(name)) == Some(EtcdFlagClass::OneStart))
    }
}

/// The placeholder for a directory of a container that is not mounted from the host.
const UNMOUNTED: &str = "(in the container)";

fn is_plain_directory(path: &str) -> bool {
    HostPath::new(path).is_some() && !path.trim_matches('/').is_empty()
}

/// Reads the settings in etcd's order of precedence: with a configuration file, etcd ignores flags
/// and variables. Without one, a flag overrides a variable.
fn read_settings(state: &ComponentState, config: &ComponentConfig) -> EtcdSettings {
    let mut values = BTreeMap::new();
    match &state.config_file {
        Some(path) => values.extend(parse_config_file(state.file(path).unwrap_or_default())),
        None => {
            let variables = config.environment.iter();
            values.extend(variables.filter_map(|(name, value)| {
                Some((name.strip_prefix("ETCD_")?.to_owned(), value.clone()))
            }));
            values.extend(
                config
                    .flags
                    .iter()
                    .map(|(flag, value)| (setting_of_flag(flag), value.clone())),
            );
        }
    }

    if values.get("DATA_DIR").is_none_or(String::is_empty) {
        let name = values.get("NAME").map_or("default", String::as_str);
        values.insert("DATA_DIR".to_owned(), format!("{name}.etcd"));
    }

    // Make each path absolute, and translate it from the container to the host.
    for (name, value) in values.iter_mut().filter(|(_, value)| !value.is_empty()) {
        if name.ends_with("_FILE") || name.ends_with("_DIR") {
            if !value.starts_with('/') {
                *value = format!(
                    "{}/{}",
                    config.directory.trim_end_matches('/'),
                    value.trim_start_matches("./")
                );
            }
            let unmounted = if name.ends_with("_DIR") {
                UNMOUNTED
            } else {
                value.as_str()
            };
            *value = config
                .host_path(value.trim_end_matches('/'))
                .unwrap_or_else(|| unmounted.to_owned());
        }
    }

    let count = |text: &str| text.matches("ETCD_").count() + text.matches(" --").count();
    let most = state.files.iter().max_by_key(|(_, text)| count(text));
    let file = state
        .config_file
        .clone()
        .or(most.map(|(path, _)| path.clone()));
    EtcdSettings {
        file: file.unwrap_or_default(),
        values,
    }
}

/// Parses etcd's configuration file. Its keys are the names of the flags, as in etcd's
/// `etcd.conf.yml.sample`.
fn parse_config_file(text: &str) -> Vec<(String, String)> {
    let Some(document) = parse_yaml(text) else {
        return Vec::new();
    };
    let sections = [
        (Some(&document), ""),
        (document.get("client-transport-security"), ""),
        (document.get("peer-transport-security"), "PEER_"),
    ];

    let mut values = Vec::new();
    for (section, prefix) in sections {
        for (key, value) in section
            .and_then(|section| section.as_map())
            .unwrap_or_default()
            .iter()
            .take(512)
        {
            if let Some((key, value)) = key.as_str().zip(scalar_text(value)) {
                values.push((format!("{prefix}{}", setting_of_flag(key)), value));
            }
        }
    }
    values
}

fn scalar_text(node: &YamlNode) -> Option<String> {
    let text = node.as_str().map(str::to_owned);
    let text = text.or(node.as_int().map(|number| number.to_string()));
    text.or(node.as_bool().map(|value| value.to_string()))
}
