//! The version of a release of Kubernetes, etcd, containerd or Linux.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A version such as `3.5.16`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReleaseVersion {
    pub major: u32,
    pub minor: u32,
    pub patch: u32,
}

impl ReleaseVersion {
    /// Parses `3.5.16`, `v1.34.3`, `1.6.20~ds1`, or the first line of `etcd --version`.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.lines().next()?.trim();
        let text = text.rsplit(' ').next()?.trim_start_matches('v');
        let mut numbers = text.split(['.', '-', '+', '~']).map(str::parse);
        let mut next = || numbers.next()?.ok();
        Some(Self {
            major: next()?,
            minor: next()?,
            patch: next()?,
        })
    }

    /// Parses a version as a person asks for it, such as `1.35` or `v1.35.2`, into its two or three
    /// numbers.
    pub fn parse_wanted(text: &str) -> Option<Vec<u32>> {
        // Rust's parser would take a sign.
        if text.contains('+') {
            return None;
        }

        let parts = text.strip_prefix('v').unwrap_or(text).split('.');
        let numbers = parts.map(|part| part.parse::<u16>().ok().map(u32::from));
        let numbers: Vec<u32> = numbers.collect::<Option<_>>()?;
        matches!(numbers.len(), 2 | 3).then_some(numbers)
    }

    /// Parses the tag of an image such as `registry.k8s.io/etcd:3.6.5-0`. A digest may follow it.
    pub fn parse_image(image: &str) -> Option<Self> {
        let name = image.split('@').next()?;
        Self::parse(name.rsplit_once(':')?.1)
    }
}

impl fmt::Display for ReleaseVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}
