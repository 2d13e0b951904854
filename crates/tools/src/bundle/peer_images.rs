//! A node that can't pull an image gets it from a healthy node, through the controller.

use super::image_name::ImageName;
use super::image_store::NodeImageStore;
use futures::future::join_all;
use kopsrun_backup::progress::ProgressMeter;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{Node, is_ready, system_info};
use kopsrun_facts::{copy_binary, node};
use kopsrun_journal::{EventSink, MessageLevel, RunEvent};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::groups;
use kopsrun_step_engine::{OperationError, RunContext};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;

/// The number of nodes of each role that are asked for their images.
const PEERS_PER_ROLE: usize = 3;

struct ImagePeer {
    remote: RemoteHost,
    is_control_plane: bool,
    digests: BTreeMap<ImageName, String>,
}

pub struct PeerImages<'a> {
    pub cx: &'a RunContext,
    /// The cluster's nodes.
    pub nodes: &'a [Node],
    /// The architecture of the new node.
    pub architecture: &'a str,
    /// A lock that is held during an export: a peer has only one file for it, and all new nodes
    /// share the result.
    pub exporting: &'a Mutex<()>,
}

impl PeerImages<'_> {
    /// Copies the `wanted` images that `remote` lacks and can't pull. A failed copy is only a
    /// warning: the kubelet may have credentials or mirrors that `ctr` doesn't know.
    pub async fn copy_missing(
        &self,
        remote: &RemoteHost,
        wanted: &BTreeSet<ImageName>,
    ) -> Result<(), OperationError> {
        let store = self.store_of(remote);
        let present = store.list_images().await?;
        let mut missing: Vec<_> = wanted.iter().collect();
        missing.retain(|image| !present.contains_key(image));
        let asked: Vec<_> = missing.iter().map(|image| store.can_pull(image)).collect();
        let mut answers = join_all(asked).await.into_iter();
        missing.retain(|_| answers.next() == Some(false));
        if missing.is_empty() {
            return Ok(());
        }

        let peers = self.read_peers(&remote.name).await;
        let streamed = self.stream_images(&peers, &missing, store).await;
        for image in missing {
            let copied = async {
                if let Some(peer) = streamed.filter(|peer| peer.digests.contains_key(image)) {
                    return Ok(peer.remote.name.as_str());
                }
                let (peer, file) = self.fetch_image(&peers, image).await?;
                store.import_archive(image, &file).await?;
                Ok::<_, OperationError>(peer)
            };
            let (level, outcome) = match copied.await {
                Ok(peer) => (MessageLevel::Info, format!("it was copied from {peer}")),
                Err(why) => (
                    MessageLevel::Warning,
                    format!("it can't be copied either: {why}"),
                ),
            };
            self.cx.emit(RunEvent::Note {
                level,
                text: format!("{image} can't be pulled; {outcome}"),
                host: Some(remote.name.clone()),
            });
        }
        Ok(())
    }

    /// Streams the `missing` images from the control-plane node that has most of them, and returns
    /// that node. Returns `None` if no such node has any, or if the transfer fails.
    ///
    /// Images of a worker node can't be streamed, because the controller must check them first.
    async fn stream_images<'p>(
        &self,
        peers: &'p [ImagePeer],
        missing: &[&ImageName],
        target: NodeImageStore<'_>,
    ) -> Option<&'p ImagePeer> {
        let offer = |peer: &ImagePeer| {
            missing
                .iter()
                .copied()
                .filter(|image| peer.digests.contains_key(image))
                .collect::<Vec<_>>()
        };
        let peer = peers
            .iter()
            .rev()
            .filter(|peer| peer.is_control_plane)
            .max_by_key(|peer| offer(peer).len())?;
        let images = Some(offer(peer)).filter(|images| !images.is_empty())?;

        let meter = ProgressMeter::new(
            self.cx,
            &format!(
                "images from {} to {}: ",
                peer.remote.name, target.remote.name
            ),
        );
        // One image without its layers makes the whole stream fail. The caller then tries each
        // image separately.
        let sent = self
            .store_of(&peer.remote)
            .send_images(&images, target, |count| meter.add(count, 0))
            .await;
        sent.ok().map(|()| peer)
    }

    fn store_of<'a>(&'a self, remote: &'a RemoteHost) -> NodeImageStore<'a> {
        let architecture = self.architecture;
        NodeImageStore {
            remote,
            architecture,
        }
    }

    async fn read_peers(&self, new_host: &str) -> Vec<ImagePeer> {
        let is_usable = |host: &String| {
            let node = node::find(&self.cx.site, self.nodes, host).filter(|node| is_ready(node));
            let info = node.and_then(|node| system_info(node).use_for_this_node_only());
            host != new_host && info.is_some_and(|info| info.architecture == self.architecture)
        };
        let control_plane_hosts = groups::control_plane_hosts(&self.cx.site);
        let mut usable = groups::control_planes_and_workers(&self.cx.site);
        usable.retain(is_usable);

        let mut read = Vec::new();
        for is_control_plane in [true, false] {
            let hosts = usable
                .iter()
                .filter(|host| control_plane_hosts.contains(host) == is_control_plane);
            read.extend(
                hosts
                    .take(PEERS_PER_ROLE)
                    .map(|host| self.read_peer(host, is_control_plane)),
            );
        }
        join_all(read).await.into_iter().flatten().collect()
    }

    async fn read_peer(&self, host: &str, is_control_plane: bool) -> Option<ImagePeer> {
        let remote = self.cx.site.host(host).await.ok()?;
        let digests = self.store_of(&remote).list_images().await.ok()?;
        Some(ImagePeer {
            remote,
            is_control_plane,
            digests,
        })
    }

    /// Exports `image` from a peer. Returns the name of that peer, and the path of the archive on
    /// the controller.
    async fn fetch_image<'p>(
        &self,
        peers: &'p [ImagePeer],
        image: &ImageName,
    ) -> Result<(&'p str, PathBuf), OperationError> {
        let digest_of = |peer: &'p ImagePeer| peer.digests.get(image).map(String::as_str);
        let offers: Vec<_> = peers
            .iter()
            .map(|peer| (peer.is_control_plane, digest_of(peer)))
            .collect();
        let (index, digest) = choose_source(&offers).map_err(OperationError::new)?;
        let peer = &peers[index];

        let name = format!("image-{}-{image}.tar", peer.remote.name);
        let file = copy_binary::binary_cache_dir(&self.cx.run).entry(name);
        let _guard = self.exporting.lock().await;
        if !file.exists() {
            self.store_of(&peer.remote)
                .export_image(image, &file)
                .await?;
        }

        if !peer.is_control_plane && !holds_only(&file, image, digest).unwrap_or(false) {
            fs::remove_file(&file).ok();
            let peer = &peer.remote.name;
            return Err(OperationError::new(format!(
                "{peer} sent something other than this image"
            )));
        }
        Ok((&peer.remote.name, file))
    }
}

/// Chooses the peer to copy an image from, and returns its index and the digest. `offers` has one
/// entry for each peer: true for a control-plane node, and the digest if the peer has the image.
///
/// A control-plane node is trusted, because it controls all nodes anyway. One worker node must not
/// choose what another runs, so two must have the same digest, unless there is only one.
fn choose_source<'a>(offers: &[(bool, Option<&'a str>)]) -> Result<(usize, &'a str), &'static str> {
    let holders = || {
        offers
            .iter()
            .enumerate()
            .filter_map(|(index, offer)| Some((index, offer.1?)))
    };
    let workers = offers
        .iter()
        .filter(|(is_control_plane, _)| !is_control_plane)
        .count();
    let is_confirmed = |(_, digest): &(usize, &str)| {
        holders().filter(|(_, other)| other == digest).count() >= workers.min(2)
    };

    let on_control_plane = holders().find(|(index, _)| offers[*index].0);
    on_control_plane
        .or_else(|| holders().find(is_confirmed))
        .ok_or(match holders().next() {
            Some(_) => {
                "no control-plane node has it, and no two worker nodes have it with the same digest"
            }
            None => "none of the healthy nodes that were asked has it",
        })
}

/// The `index.json` of an image archive. Unknown fields are refused, because containerd also reads
/// `Manifests` as `manifests`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OciIndex {
    #[serde(rename = "schemaVersion")]
    _schema_version: IgnoredAny,
    #[serde(rename = "mediaType")]
    _media_type: Option<IgnoredAny>,
    manifests: Vec<OciDescriptor>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OciDescriptor {
    #[serde(rename = "mediaType")]
    _media_type: IgnoredAny,
    #[serde(rename = "size")]
    _size: IgnoredAny,
    #[serde(rename = "platform")]
    _platform: Option<IgnoredAny>,
    digest: String,
    annotations: BTreeMap<String, String>,
}

/// Returns true if importing `archive` can add only `image` with this `digest`.
///
/// If `oci-layout` exists, containerd takes names and digests from `index.json`. It finds all other
/// content by its hash.
fn holds_only(archive: &Path, image: &ImageName, digest: &str) -> io::Result<bool> {
    let mut has_layout = false;
    let mut indexes: Vec<OciIndex> = Vec::new();
    for entry in tar::Archive::new(File::open(archive)?).entries_with_seek()? {
        let entry = entry?;
        let kind = entry.header().entry_type();
        let path = entry.path_bytes();
        match String::from_utf8_lossy(&path).into_owned().as_str() {
            _ if kind.is_dir() => {}
            _ if !kind.is_file() => return Ok(false),
            "oci-layout" => has_layout = true,
            "index.json" if indexes.is_empty() => {
                indexes.push(serde_json::from_reader(entry.take(1 << 16))?);
            }
            "manifest.json" => {}
            path if path.starts_with("blobs/") && !path.contains('.') => {}
            _ => return Ok(false),
        }
    }

    let named: Vec<_> = indexes.iter().flat_map(|index| &index.manifests).collect();
    Ok(has_layout
        && matches!(named[..], [only] if only.digest == digest
            && only.annotations.get("io.containerd.image.name") == Some(&image.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Proves docs/security.md: "One worker node among several cannot choose a new node's images".
    #[test]
    fn one_worker_among_several_is_no_source() {
        let source =
            |offers: &[(bool, Option<&str>)]| choose_source(offers).ok().map(|found| found.0);
        let good = Some("good");
        let bad = Some("bad");
        assert_eq!(source(&[(false, bad), (false, bad), (true, good)]), Some(2));
        assert_eq!(
            source(&[(true, None), (false, bad), (false, good), (false, good)]),
            Some(2)
        );
        assert_eq!(source(&[(true, None), (false, good)]), Some(1));
        assert_eq!(source(&[(true, None), (false, bad), (false, None)]), None);
        assert_eq!(source(&[(false, bad), (false, good)]), None);
        assert_eq!(source(&[]), None);
    }

    /// Proves docs/security.md: "One worker node among several cannot choose a new node's images".
    #[test]
    fn an_archive_of_a_worker_brings_no_other_image() {
        let image = ImageName::parse("a.io/proxy:1").expect("a name");
        let index = |key: &str, names: &[(&str, &str)]| {
            let describe = |(name, digest): &(&str, &str)| json!({ "mediaType": "", "size": 1, "digest": digest, "annotations": { "io.containerd.image.name": name } });
            let mut index =
                json!({ "schemaVersion": 2, "manifests": [describe(&("a.io/proxy:1", "ab"))] });
            index[key] = names.iter().map(describe).collect();
            index.to_string()
        };
        let accepts = |files: &[(&str, &str)]| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            let mut tar = tar::Builder::new(file.as_file());
            for (name, text) in files {
                let mut header = tar::Header::new_gnu();
                header.set_size(text.len() as u64);
                tar.append_data(&mut header, name, text.as_bytes())
                    .expect("written");
            }
            tar.finish().expect("written");
            holds_only(file.path(), &image, "ab").unwrap_or(false)
        };

        let layout = ("oci-layout", "");
        let good = index("manifests", &[("a.io/proxy:1", "ab")]);
        assert!(accepts(&[
            ("blobs/sha256/ab", ""),
            ("index.json", &good),
            layout
        ]));
        assert!(!accepts(&[("index.json", &good), ("manifest.json", "[]")]));

        for bad in [
            index("manifests", &[("a.io/proxy:1", "cd")]),
            index(
                "manifests",
                &[("a.io/proxy:1", "ab"), ("a.io/pause:1", "ab")],
            ),
            index("Manifests", &[("a.io/pause:1", "cd")]),
        ] {
            assert!(!accepts(&[("index.json", &bad), layout]), "{bad}");
            assert!(!accepts(&[
                ("index.json", &good),
                ("index.json", &bad),
                layout
            ]));
        }
    }
}
