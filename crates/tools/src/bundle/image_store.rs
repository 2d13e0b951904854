//! The images that a node's containerd has for Kubernetes.

use super::image_name::ImageName;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_facts::copy_binary;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::tagged_playbook::WITH_RUNTIME_PROXY;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;

/// A shell function that prints `--local` if `ctr` has that flag. From containerd 2 on, `ctr`
/// ignores some options without it. Before 1.7, the flag doesn't exist.
pub(crate) const LOCAL_FLAG: &str =
    r#"local_flag() { ! ctr images "$1" --help | grep -q -e '^ *--local' || echo --local; }"#;

#[derive(Clone, Copy)]
pub struct NodeImageStore<'a> {
    pub remote: &'a RemoteHost,
    /// The architecture as Kubernetes names it, such as `amd64`.
    pub architecture: &'a str,
}

impl NodeImageStore<'_> {
    /// Lists the node's images with their digests.
    pub async fn list_images(self) -> Result<BTreeMap<ImageName, String>, OperationError> {
        let table = self
            .remote
            .command(&["ctr", "-n", "k8s.io", "images", "list"])
            .await?;
        let rows = table.lines().skip(1).filter_map(|row| {
            let mut columns = row.split_whitespace();
            let name = ImageName::parse(columns.next()?)?;
            Some((name, columns.nth(1)?.to_owned()))
        });
        Ok(rows.collect())
    }

    pub async fn import_archive(
        self,
        image: &ImageName,
        archive: &Path,
    ) -> Result<(), OperationError> {
        let what = format!("Import {image}");
        let import = self.build_command("import", "-");
        Ok(self.remote.pipe_from(&what, archive, &import).await?)
    }

    pub(crate) async fn export_image(
        self,
        image: &ImageName,
        to: &Path,
    ) -> Result<(), OperationError> {
        let export = self.build_command("export", &format!("- {image}"));
        let task = self
            .remote
            .task("_pipe", json!({ "script": export, "receives": false }));
        copy_binary::download(self.remote, task, to).await
    }

    /// Returns true if the node can reach the image's registry or one of its mirrors. Fetches only
    /// the manifest, and stores nothing.
    pub(crate) async fn can_pull(self, image: &ImageName) -> bool {
        let script = format!(
            "{WITH_RUNTIME_PROXY}\nwith_runtime_proxy timeout 15 ctr content fetch-object --hosts-dir /etc/containerd/certs.d {}",
            quote(&image.to_string())
        );
        self.remote.script(&script).await.is_ok()
    }

    /// Sends `images` to `target` in one stream. The stream is not checked, so this node can make
    /// `target` store anything.
    pub(crate) async fn send_images(
        self,
        images: &[&ImageName],
        target: Self,
        count: impl Fn(u64) + Send + Sync,
    ) -> Result<(), OperationError> {
        let names: Vec<_> = images.iter().map(ToString::to_string).collect();
        let names = names.join(" ");
        let export = self.build_command("export", &format!("- {names}"));
        let import = target.build_command("import", "-");
        Ok(self
            .remote
            .pipe_to(&names, &export, target.remote, &import, count)
            .await?)
    }

    /// Builds a `ctr images` command. It names the platform, because `ctr` on amd64 otherwise also
    /// requires the layers for 386.
    fn build_command(self, verb: &str, arguments: &str) -> String {
        let platform = kopsrun_cluster::quote(&format!("linux/{}", self.architecture));
        format!(
            "{LOCAL_FLAG}; ctr -n k8s.io images {verb} $(local_flag {verb}) --platform {platform} {arguments}"
        )
    }
}
