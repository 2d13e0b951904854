//! Selects the encryption of a new backup set: from the inventory, the options or the stored choice.

use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::file_failure;
use super::{block_on, prompt, warnings};
use crate::backup::{KeyDirectory, PublicKey, SetEncryption, encryption, is_named_like_set};
use crate::journal::EventSink;
use crate::secret::Secret;
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::ClusterSite;
use crate::tools::backup::safety_set;
use clap::Args;
use std::io;
use std::path::PathBuf;

const QUESTION: &str = "\
Backup sets hold all Secrets and private keys, so they are encrypted. You are asked only once.
  1  create a key on the controller (you keep a copy of it elsewhere)
  2  use a passphrase (the controller stores it, for drills and schedules)
  3  use your age public key (drills, restores and replace-node then need --identity)
Choose [1]: ";

/// What every command takes that creates a backup set.
#[derive(Debug, Clone, Args)]
pub(crate) struct EncryptionArgs {
    /// Encrypt for this age public key (can be repeated)
    #[arg(
        long = "recipient",
        value_name = "KEY",
        conflicts_with = "passphrase_file"
    )]
    recipients: Vec<String>,
    /// Encrypt for the age public keys in this file (one per line)
    #[arg(
        long = "recipients-file",
        value_name = "FILE",
        conflicts_with = "passphrase_file"
    )]
    recipients_file: Option<PathBuf>,
    /// Do not encrypt: anyone who can read the set gets all keys and Secrets
    #[arg(long, conflicts_with_all = ["recipients", "recipients_file", "passphrase_file"])]
    plain: bool,
}

/// The encryption that was selected by the options or at the prompt.
pub(crate) enum KeyChoice {
    /// The encryption that the inventory or an option selects.
    Given(SetEncryption),
    /// The choice that is stored in the controller's key directory.
    Own(SetEncryption, KeyDirectory),
    /// The controller's identity, which has yet to be created in this directory.
    New(KeyDirectory),
}

impl EncryptionArgs {
    /// Selects the encryption. Prompts on a terminal if neither the inventory, an option nor a stored
    /// choice does.
    pub(crate) fn choose_key(
        &self,
        site: &ClusterSite,
        context: &CommandContext,
    ) -> Result<KeyChoice, CliFailure> {
        let keys = &site.backup_keys;
        let recipients = self.read_recipients(context)?;
        if self.plain {
            return Ok(KeyChoice::Given(SetEncryption::Open));
        }
        if !site.recipients.is_empty() {
            let all = [site.recipients.clone(), recipients].concat();
            let seal = keys.encrypt_for(&all).map_err(OperationError::from)?;
            return Ok(KeyChoice::Given(seal));
        }
        if !recipients.is_empty() {
            return Ok(KeyChoice::Given(SetEncryption::Recipients(recipients)));
        }
        if let Some(passphrase) = keys.passphrase.clone() {
            return Ok(KeyChoice::Given(SetEncryption::Passphrase(passphrase)));
        }

        let own = context.backup_key();
        if own.active_file().is_none() {
            if !keys.identities.is_empty() {
                let seal = SetEncryption::for_identities(keys.identities.clone(), Vec::new());
                return Ok(KeyChoice::Given(seal));
            }
            if let Some(why) = find_other_key(site, context)? {
                warnings::show(&why.to_line(), context);
            }
            if context.interactive {
                ask_for_key(&own)?;
            }
        }
        Ok(match own.read_choice().map_err(OperationError::from)? {
            Some(chosen) => KeyChoice::Own(chosen, own),
            None => KeyChoice::New(own),
        })
    }

    /// Returns these options as arguments for another kopsrun process.
    pub(crate) fn words(&self, context: &CommandContext) -> Result<Vec<String>, CliFailure> {
        let recipients = self.read_recipients(context)?;
        let mut words: Vec<String> = recipients
            .iter()
            .map(|key| format!("--recipient={key}"))
            .collect();
        if self.plain {
            words.push("--plain".to_owned());
        }
        Ok(words)
    }

    fn read_recipients(&self, context: &CommandContext) -> Result<Vec<PublicKey>, CliFailure> {
        let mut recipients: Vec<PublicKey> = Vec::new();
        for key in &self.recipients {
            if key.contains(super::values::SECRET_KEY) {
                let why = "--recipient takes an age public key (age1…), but got a secret key";
                return Err(CliFailure::new(ExitKind::Input, why));
            }
            let found = encryption::recipients(key)
                .ok()
                .filter(|found| !found.is_empty());
            recipients.extend(found.ok_or_else(|| {
                CliFailure::new(ExitKind::Input, format!("'{key}' is not an age public key")).hint(
                    "an age public key begins with age1 (SSH keys and plugin keys are not supported)",
                )
            })?);
        }

        if let Some(file) = &self.recipients_file {
            let path = context.path(file);
            let text = std::fs::read_to_string(&path)
                .map_err(|error| file_failure(&path, &error.to_string()))?;
            recipients
                .extend(encryption::recipients(&text).map_err(|why| file_failure(&path, &why))?);
            if recipients.is_empty() {
                return Err(file_failure(&path, "there is no public key in it"));
            }
        }
        Ok(recipients)
    }
}

impl KeyChoice {
    /// Returns the encryption to use, and creates the controller's identity if it is new. That is
    /// reported to `sink`, so that the run record has it even if nobody is watching.
    pub(crate) fn encryption(&self, sink: &dyn EventSink) -> Result<SetEncryption, OperationError> {
        match self {
            Self::Given(chosen) | Self::Own(chosen, _) => Ok(chosen.clone()),
            Self::New(own) => safety_set::create_identity(own, sink),
        }
    }

    /// Describes the encryption for the summary of a run. The controller's key is named every time,
    /// because it is lost together with the controller.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Given(SetEncryption::Open) => "not encrypted".to_owned(),
            Self::Own(SetEncryption::Identities { .. }, own) | Self::New(own) => {
                format!(
                    "encrypted (keep a copy of {})",
                    own.identity_file().display()
                )
            }
            _ => "encrypted".to_owned(),
        }
    }
}

/// Says why a controller without a key should not make one, if a store has sets already. A store that
/// can't be listed is reported when the set is copied.
pub(crate) fn find_other_key(
    site: &ClusterSite,
    context: &CommandContext,
) -> Result<Option<OperationError>, CliFailure> {
    block_on(context, async {
        for store in &site.stores {
            let folders = store.list_folders().await.unwrap_or_default();
            if folders.iter().any(|name| is_named_like_set(name)) {
                let why = format!(
                    "{} has backup sets of another controller, whose key would not open those of a new key",
                    store.name()
                );
                let file = context.backup_key().identity_file();
                return Ok(Some(OperationError::new(why).hint(format!(
                    "copy that key to {}, or list the team's keys in kopsrun_recipients",
                    file.display()
                ))));
            }
        }
        Ok(None)
    })
}

/// Asks how to encrypt, and stores the passphrase or the recipient. Stores nothing if the operator
/// chooses a key on the controller.
fn ask_for_key(own: &KeyDirectory) -> Result<(), CliFailure> {
    let unanswered = |why: io::Error| {
        CliFailure::new(ExitKind::Input, format!("no backup key was chosen: {why}"))
            .hint("to run without the question, add one of: --recipient KEY, --passphrase-file FILE, --plain")
    };

    let mut question = QUESTION;
    let stored = loop {
        match prompt::ask_line(question).map_err(unanswered)?.trim() {
            "" | "1" => return Ok(()),
            "2" => break own.remember_passphrase(&ask_for_passphrase().map_err(unanswered)?),
            "3" => break own.remember_recipient(&ask_for_recipient().map_err(unanswered)?),
            _ => question = "Answer 1, 2 or 3: ",
        }
    };
    stored.map_err(OperationError::from)?;

    if let Some(file) = own.active_file() {
        eprintln!(
            "Stored in {}. Keep the passphrase or secret key outside the controller and the cluster: no backup set can be restored without it.",
            file.display()
        );
    }
    Ok(())
}

fn ask_for_passphrase() -> io::Result<Secret<String>> {
    let mut question = "Passphrase: ";
    loop {
        let first = Secret::new(prompt::ask_hidden(question)?);
        if first.expose().is_empty() {
            question = "The passphrase can't be empty. Passphrase: ";
        } else if Secret::new(prompt::ask_hidden("Repeat it: ")?).expose() == first.expose() {
            return Ok(first);
        } else {
            question = "The two differ. Passphrase: ";
        }
    }
}

fn ask_for_recipient() -> io::Result<PublicKey> {
    let mut question = "age public key: ";
    loop {
        match prompt::ask_line(question)?.trim().parse() {
            Ok(key) => return Ok(key),
            Err(_) => question = "An age public key begins with age1. age public key: ",
        }
    }
}
