//! Cinder: what kind of volume one is.

use super::super::CloudError;
use super::keystone::{KeystoneClient, ServiceType};
use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct CinderVolume {
    /// `in-use`, `detaching`, …
    pub status: String,
    /// Cinder writes truth as text.
    bootable: String,
}

impl CinderVolume {
    pub(super) fn is_bootable(&self) -> bool {
        self.bootable.eq_ignore_ascii_case("true")
    }
}

pub(super) async fn volume(
    keystone: &KeystoneClient,
    id: &str,
) -> Result<CinderVolume, CloudError> {
    #[derive(Deserialize)]
    struct VolumeBody {
        volume: CinderVolume,
    }
    let answer = keystone
        .get(ServiceType::Volumes, &["volumes", id], &[])
        .await?;
    Ok(answer.read::<VolumeBody>()?.volume)
}
