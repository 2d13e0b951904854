//! Writes the files that kubeadm needs besides its configuration: patches, the files that flags
//! name, and the key that encrypts Secrets.

use crate::create::create_context::{CreateContext, finish_all};
use crate::create::kubeadm_config::SEED_PATCHES;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::KUBEADM_PATCHES;
use kopsrun_facts::configuration::declared::DeclaredNodeFiles;
use kopsrun_facts::configuration::kubeadm;
use kopsrun_facts::encryption::{EncryptionFile, EncryptionKey, OWN_FILE};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, SharedStep};
use serde_json::Value as Json;
use std::sync::Arc;

pub(super) fn step(creation: &Arc<CreateContext>) -> SharedStep {
    StepDefinition::once("write-settings", run)
        .title("Check the settings and write their files")
        .sentence("let kubeadm validate the settings; write patches, files that flags name, and any new key for Secrets")
        .bind_context(creation)
}

/// Returns the file with the keys that encrypt Secrets, and creates it if it is missing. A file of
/// an earlier attempt is kept, because Secrets may have been written with its key.
async fn find_keys(creation: &CreateContext) -> Result<Secret<Vec<u8>>, OperationError> {
    let first = creation.connect_node(creation.init_node()).await?;
    let found = first.read(OWN_FILE).await;
    if let Some(keys) = found.map_err(|error| OperationError::from_host_io(&first.name, error))? {
        return Ok(keys);
    }
    let keys =
        EncryptionFile::for_secrets(vec![EncryptionKey::generate(1), EncryptionKey::identity()]);
    let keys = Secret::new(keys.to_bytes());
    write_file(&first, OWN_FILE, keys.expose()).await?;
    Ok(keys)
}

async fn write_file(remote: &RemoteHost, path: &str, content: &[u8]) -> Result<(), OperationError> {
    let directory = path
        .rsplit_once('/')
        .map(|parts| parts.0)
        .filter(|dir| !dir.is_empty());
    remote.make_directories(directory.as_slice(), "755").await?;
    remote.write(path, content, ["0600", "0", "0"]).await?;
    Ok(())
}

async fn run(creation: &CreateContext) -> Result<String, OperationError> {
    let documents = &creation.documents;
    // `kubeadm init` only warns of an unknown key, so validate first. Settings from a backup set
    // need no check: they have worked before.
    if !creation.has_seed() {
        let others = [&documents.kubelet, &documents.proxy];
        let first = creation.connect_node(creation.init_node()).await?;
        kubeadm::validate(&first, &documents.cluster, &Json::Null, &others).await?;
    }

    let keys = &if documents.has_new_key {
        Some(find_keys(creation).await?)
    } else {
        None
    };

    let writes = creation.nodes.iter().map(async |node| {
        if creation.read_state(node).await?.has_joined() {
            return Ok(());
        }

        let DeclaredNodeFiles { patches, files } = &node.files;
        let remote = creation.connect_node(node).await?;
        remote.remove(KUBEADM_PATCHES).await?;
        for (path, text) in patches {
            write_file(&remote, path, text.as_bytes()).await?;
        }
        if let Some(edits) = &node.registration.kubelet_edits {
            remote.remove(SEED_PATCHES).await?;
            // Without a number, the name sorts before those of the inventory's patches.
            let path = format!("{SEED_PATCHES}/kubeletconfiguration+merge.json");
            write_file(&remote, &path, edits.to_string().as_bytes()).await?;
            for (path, text) in patches {
                let path = path.replacen(KUBEADM_PATCHES, SEED_PATCHES, 1);
                write_file(&remote, &path, text.as_bytes()).await?;
            }
        }
        for file in &node.kubelet_files {
            if remote.stat(&file.path).await?.is_none() {
                write_file(&remote, &file.path, file.content.expose()).await?;
            }
        }
        for file in files {
            write_file(&remote, &file.path, file.content.expose()).await?;
        }
        match keys.as_ref() {
            Some(keys) if node.registration.is_control_plane => {
                write_file(&remote, OWN_FILE, keys.expose()).await
            }
            _ => Ok(()),
        }
    });
    finish_all(writes).await?;
    Ok("written".to_owned())
}
