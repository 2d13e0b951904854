//! The images that a node's containerd has for Kubernetes.

use super::image_name::ImageName;
use crate::engine::StepFailure;
use crate::facts::copy_binary;
use kopsrun_cluster::RemoteHost;
use std::collections::BTreeMap;
use std::path::Path;

/// From containerd 2 on, `ctr` ignores some options unless it has `--local`. Before 1.7 it doesn't know that flag.
pub(crate) const LOCAL_FLAG: &str =
    r#"local_flag() { ! ctr images "$1" --help | grep -q -e '^ *--local' || echo --local; }"#;
/// Not /tmp, which may be in memory.
const TRANSFER: &str = "/var/lib/kopsrun/images";

#[derive(Clone, Copy)]
pub(super) struct NodeImageStore<'a> {
    pub(super) remote: &'a RemoteHost,
    /// `amd64`
    pub(super) architecture: &'a str,
}

impl NodeImageStore<'_> {
    /// With their digests.
    pub(super) async fn list_images(self) -> Result<BTreeMap<ImageName, String>, StepFailure> {
        let table = self.remote.script("ctr -n k8s.io images list").await?;
        let rows = table.lines().skip(1).filter_map(|row| {
            let mut columns = row.split_whitespace();
            let name = ImageName::parse(columns.next()?)?;
            Some((name, columns.nth(1)?.to_owned()))
        });
        Ok(rows.collect())
    }

    pub(super) async fn import_archive(self, archive: &Path) -> Result<(), StepFailure> {
        let file = self.make_transfer_file().await?;
        self.remote.send(&file, archive, "0600").await?;
        let imported = self.run_ctr("import", &file).await;
        self.remove_file(&file).await.and(imported)
    }

    pub(super) async fn export_image(
        self,
        image: &ImageName,
        to: &Path,
    ) -> Result<(), StepFailure> {
        let file = self.make_transfer_file().await?;
        let exported = async {
            self.run_ctr("export", &format!("{file} {image}")).await?;
            copy_binary::download_binary(self.remote, &file, to).await
        };
        let exported = exported.await;
        self.remove_file(&file).await.and(exported)
    }

    /// The node can reach the image's registry or one of its mirrors. Only the manifest is fetched, and nothing is stored.
    pub(super) async fn can_pull(self, image: &ImageName) -> bool {
        let script = format!(
            "timeout 15 ctr content fetch-object --hosts-dir /etc/containerd/certs.d {image} >/dev/null"
        );
        self.remote.script(&script).await.is_ok()
    }

    /// Always the same name, so that a run that was killed leaves at most one file.
    async fn make_transfer_file(self) -> Result<String, StepFailure> {
        let script = format!("mkdir -p -m 700 {TRANSFER}");
        self.remote.script(&script).await?;
        Ok(format!("{TRANSFER}/image.tar"))
    }

    async fn remove_file(self, file: &str) -> Result<(), StepFailure> {
        self.remote.script(&format!("rm -f {file}")).await?;
        Ok(())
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
            .pipe_to(&export, target.remote, &import, count)
            .await?)
    }

    async fn run_ctr(self, verb: &str, arguments: &str) -> Result<(), StepFailure> {
        self.remote
            .script(&self.build_command(verb, arguments))
            .await?;
        Ok(())
    }

    /// Without the platform, `ctr` on amd64 also wants the layers for 386.
    fn build_command(self, verb: &str, arguments: &str) -> String {
        let platform = kopsrun_cluster::quote(&format!("linux/{}", self.architecture));
        format!(
            "{LOCAL_FLAG}; ctr -n k8s.io images {verb} $(local_flag {verb}) --platform {platform} {arguments}"
        )
    }
}
