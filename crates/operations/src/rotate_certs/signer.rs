//! Keeps the controller manager able to sign certificates. It refuses a file with two CAs, so while
//! there are two, its flags name a separate file that contains only the first.

use kopsrun_cluster::machine::ComponentKind::ControllerManager;
use kopsrun_cluster::machine::edit::replace_assignment;
use kopsrun_facts::certs::credential_file::PemBlock;
use kopsrun_facts::certs::credential_paths::SIGNER_SUFFIX;
use kopsrun_facts::certs::host_credentials::{CredentialFiles, HostCredentials};
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::machine::locate_on_host;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::OperationError;

/// A flag such as `--cluster-signing-cert-file`.
pub(super) struct SignerFlag {
    name: String,
    /// The value of the flag, without [`SIGNER_SUFFIX`].
    value: String,
    /// The path of the file with both CAs, as a key of the host's credential files.
    pub(super) path: String,
    /// The host path of the file with only the first CA, or `None` if the controller manager could
    /// not see such a file.
    copy: Option<String>,
}

pub(super) fn list_signer_flags(host: &HostCredentials) -> Vec<SignerFlag> {
    let Some(config) = host
        .machine
        .component(ControllerManager)
        .map(|component| &component.config)
    else {
        return Vec::new();
    };
    let flags = config
        .flags
        .iter()
        .filter(|(name, _)| name.starts_with("cluster-signing-") && name.ends_with("-cert-file"));
    let describe = |(name, now): &(String, String)| {
        let value = now.trim_end_matches(SIGNER_SUFFIX);
        Some(SignerFlag {
            name: name.clone(),
            value: value.to_owned(),
            path: host.find_named(&locate_on_host(config, value)?)?.0.clone(),
            copy: locate_on_host(config, &format!("{value}{SIGNER_SUFFIX}")),
        })
    };
    flags.filter_map(describe).collect()
}

/// Returns the controller manager's files that change, each as path and new text. `is_split`
/// selects the flags that must name the separate file.
///
/// # Errors
/// A flag can't be changed so that the machine model reads the new value from these files.
pub(super) fn edit_flags(
    host: &HostCredentials,
    is_split: impl Fn(&SignerFlag) -> bool,
) -> Result<Vec<(String, String)>, OperationError> {
    let Some(component) = host.machine.component(ControllerManager) else {
        return Ok(Vec::new());
    };
    let mut files = component.files.clone();
    for flag in list_signer_flags(host) {
        let value = format!(
            "{}{}",
            flag.value,
            if is_split(&flag) { SIGNER_SUFFIX } else { "" }
        );
        if component.config.flag(&flag.name) == Some(&value) {
            continue;
        }

        for (_, text) in &mut files {
            if let Some(new) = replace_assignment(text, &format!("--{}", flag.name), Some(&value)) {
                *text = new;
            }
        }

        let edited = host.machine.with_files(&files);
        let now = edited
            .component(ControllerManager)
            .and_then(|manager| manager.config.flag(&flag.name));
        if flag.copy.is_none() || !component.copies.is_empty() || now != Some(&value) {
            let name = &host.name;
            let supervisor = &component.supervisor;
            return Err(OperationError::new(format!("{name}: --{} can't be set to {value} in {supervisor}", flag.name))
                .hint("it needs the flag as plain text, the whole directory mounted, and no second manifest"));
        }
    }

    files.retain(|file| !component.files.contains(file));
    Ok(files)
}

/// Returns the updates of the signer files and of the controller manager's flags that are needed
/// when the host's files become `next`.
pub(super) fn list_updates(
    host: &HostCredentials,
    next: &CredentialFiles,
    state: &ClusterState,
) -> PlanResult<Vec<FileUpdate>> {
    let bundle = |flag: &SignerFlag| {
        next.get(&flag.path)
            .filter(|file| file.blocks().count() > 1)
    };
    let flags = list_signer_flags(host);
    let settings = edit_flags(host, |flag| bundle(flag).is_some())?;
    if flags.is_empty() {
        return Ok(Vec::new());
    }

    let paths = flags
        .iter()
        .filter_map(|flag| flag.copy.as_deref())
        .chain(settings.iter().map(|(path, _)| path.as_str()));
    let existing = state
        .host(&host.name)
        .files_at(&paths.collect::<Vec<_>>())?;

    let mut updates: Vec<FileUpdate> = Vec::new();
    for flag in &flags {
        let Some(copy) = flag
            .copy
            .as_ref()
            .filter(|copy| updates.iter().all(|update| update.path != **copy))
        else {
            continue;
        };
        let first = bundle(flag).map(|file| PemBlock::format_all(file.blocks().take(1)));
        let like = existing.get(copy).or(bundle(flag).map(|file| &file.found));
        let after = first.as_ref().map(|pem| pem.expose().as_bytes());
        if FileUpdate::if_needed(copy, existing.get(copy), after).is_some() {
            updates.push(FileUpdate::new(copy, like, after));
        }
    }
    updates.extend(
        settings
            .iter()
            .map(|(path, text)| FileUpdate::new(path, existing.get(path), Some(text.as_bytes()))),
    );

    // Removals come last: a file is deleted only after no flag names it any more.
    updates.sort_by_key(|update| update.after.is_none());
    Ok(updates)
}
