//! The images that a node's containerd has for Kubernetes.

use super::image_name::ImageName;
use crate::engine::StepFailure;
use crate::engine::tagged_playbook::WITH_RUNTIME_PROXY;
use crate::facts::copy_binary;
use kopsrun_cluster::{RemoteHost, quote};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;

/// From containerd 2 on, `ctr` ignores some options unless it has `--local`. Before 1.7 it doesn't know that flag.
pub(crate) const LOCAL_FLAG: &str =
    r#"local_flag() { ! ctr images "$1" --help | grep -q -e '^ *--local' || echo --local; }"#;

#[derive(Clone, Copy)]
pub(super) struct NodeImageStore<'a> {
    pub(super) remote: &'a RemoteHost,
    /// `amd64`
    pub(super) architecture: &'a str,
}

impl NodeImageStore<'_> {
    /// With their digests.
    pub(super) async fn list_images(self) -> Result<BTreeMap<ImageName, String>, StepFailure> {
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

    pub(super) async fn import_archive(
        self,
        image: &ImageName,
        archive: &Path,
    ) -> Result<(), StepFailure> {
        let (what, import) = (format!("Import {image}"), self.build_command("import", "-"));
        Ok(self.remote.pipe_from(&what, archive, &import).await?)
    }

    pub(super) async fn export_image(
        self,
        image: &ImageName,
        to: &Path,
    ) -> Result<(), StepFailure> {
        let export = self.build_command("export", &format!("- {image}"));
        let task = self
            .remote
            .task("_pipe", json!({ "script": export, "receives": false }));
        copy_binary::download(self.remote, task, to).await
    }

    /// The node can reach the image's registry or one of its mirrors. Only the manifest is fetched, and nothing is stored.
    pub(super) async fn can_pull(self, image: &ImageName) -> bool {
        let script = format!(
            "{WITH_RUNTIME_PROXY}\nwith_runtime_proxy timeout 15 ctr content fetch-object --hosts-dir /etc/containerd/certs.d {}",
            quote(&image.to_string())
        );
        self.remote.script(&script).await.is_ok()
    }

    /// In one stream. The source can make `target` store anything.
    pub(super) async fn send_images(
        self,
        images: &[&ImageName],
        target: Self,
        count: impl Fn(u64) + Send + Sync,
    ) -> Result<(), StepFailure> {
        let names = Vec::from_iter(images.iter().map(ToString::to_string)).join(" ");
        let (export, import) = (
            self.build_command("export", &format!("- {names}")),
            target.build_command("import", "-"),
        );
        Ok(self
            .remote
            .pipe_to(&names, &export, target.remote, &import, count)
            .await?)
    }

    /// Without the platform, `ctr` on amd64 also wants the layers for 386.
    fn build_command(self, verb: &str, arguments: &str) -> String {
        let platform = kopsrun_cluster::quote(&format!("linux/{}", self.architecture));
        format!(
            "{LOCAL_FLAG}; ctr -n k8s.io images {verb} $(local_flag {verb}) --platform {platform} {arguments}"
        )
    }
}
