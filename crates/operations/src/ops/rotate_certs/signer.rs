//! The controller manager refuses to sign with a file that has two CAs. While there are two, its flags name a file with the first.

use crate::engine::{StepFailure, host_files};
use crate::facts::certs::credential_file::PemBlock;
use crate::facts::certs::host_credentials::{CredentialFiles, HostCredentials, SIGNER_SUFFIX};
use crate::facts::configuration::update::FileUpdate;
use crate::facts::machine::locate_on_host;
use kopsrun_cluster::machine::ComponentKind::ControllerManager;
use kopsrun_cluster::machine::edit::replace_assignment;

/// A flag such as `--cluster-signing-cert-file`.
pub(super) struct SignerFlag {
    name: String,
    /// Without [`SIGNER_SUFFIX`].
    value: String,
    /// Of the file with both CAs, among the host's credentials.
    pub(super) path: String,
    /// Where the host has the file with the first CA. None: the component could not see one.
    copy: Option<String>,
}

pub(super) fn list_signer_flags(host: &HostCredentials) -> Vec<SignerFlag> {
    let Some(config) = host
        .machine
        .component(ControllerManager)
        .map(|one| &one.config)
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

/// The controller manager's changed files. `is_split` says which flags name their own file.
///
/// # Errors
/// The model would not read those values from them.
pub(super) fn edit_flags(
    host: &HostCredentials,
    is_split: impl Fn(&SignerFlag) -> bool,
) -> Result<Vec<(String, String)>, StepFailure> {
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
            .and_then(|one| one.config.flag(&flag.name));
        if flag.copy.is_none() || !component.copies.is_empty() || now != Some(&value) {
            let (name, supervisor) = (&host.remote.name, &component.supervisor);
            return Err(StepFailure::new(format!("{name}: --{} can't be set to {value} in {supervisor}", flag.name))
                .hint("it needs the flag as plain text, the whole directory mounted, and no second manifest"));
        }
    }
    files.retain(|file| !component.files.contains(file));
    Ok(files)
}

/// What has to follow when the host's files become `next`.
pub(super) async fn list_updates(
    host: &HostCredentials,
    next: &CredentialFiles,
) -> Result<Vec<FileUpdate>, StepFailure> {
    let bundle = |flag: &SignerFlag| {
        next.get(&flag.path)
            .filter(|file| file.blocks().count() > 1)
    };
    let (flags, settings) = (
        list_signer_flags(host),
        edit_flags(host, |flag| bundle(flag).is_some())?,
    );
    if flags.is_empty() {
        return Ok(Vec::new());
    }
    let paths = flags
        .iter()
        .filter_map(|flag| flag.copy.as_deref())
        .chain(settings.iter().map(|(path, _)| path.as_str()));
    let found = host_files::files(&host.remote, &Vec::from_iter(paths)).await?;
    let mut updates: Vec<FileUpdate> = Vec::new();
    for flag in &flags {
        let Some(copy) = flag
            .copy
            .as_ref()
            .filter(|copy| updates.iter().all(|one| one.path != **copy))
        else {
            continue;
        };
        let first = bundle(flag).map(|file| PemBlock::format_all(file.blocks().take(1)));
        let like = found.get(copy).or(bundle(flag).map(|file| &file.found));
        let after = first.as_ref().map(|pem| pem.expose().as_bytes());
        if FileUpdate::if_needed(copy, found.get(copy), after).is_some() {
            updates.push(FileUpdate::new(copy, like, after));
        }
    }
    updates.extend(
        settings
            .iter()
            .map(|(path, text)| FileUpdate::new(path, found.get(path), Some(text.as_bytes()))),
    );
    // A file goes after the flag that names it.
    updates.sort_by_key(|update| update.after.is_none());
    Ok(updates)
}
