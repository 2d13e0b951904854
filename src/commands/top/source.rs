//! Where `top` has its news from: the hosts themselves, or a daemon that looks at them anyway.

use super::TopArgs;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::file_failure;
use crate::operations::checks::cluster_status::{self, ClusterOverview};
use crate::operations::engine::cluster_site::ClusterSite;
use crate::secret::Secret;
use reqwest::{Certificate, Client};
use std::fs;
use std::path::Path;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(10);

pub(super) enum TopSource {
    Hosts(Box<ClusterSite>),
    Daemon {
        client: Client,
        url: String,
        token: Secret<String>,
    },
}

impl TopSource {
    pub(super) fn new(args: &TopArgs, context: &CommandContext) -> Result<Self, CliFailure> {
        let (Some(url), Some(token)) = (&args.url, &args.token_file) else {
            return Ok(Self::Hosts(Box::new(args.operation.site(context)?)));
        };
        let token = read(token, context)?;
        let failed = |error: reqwest::Error| CliFailure::new(ExitKind::Input, error.to_string());
        let _set_before = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let mut client = Client::builder().timeout(PATIENCE);
        if let Some(file) = &args.ca_file {
            let pem = read(file, context)?;
            let authorities = Certificate::from_pem_bundle(pem.as_bytes()).map_err(failed)?;
            client = client.tls_certs_only(authorities);
        }
        Ok(Self::Daemon {
            client: client.build().map_err(failed)?,
            url: format!("{}/api/v1/status", url.trim_end_matches('/')),
            token: Secret::new(token.trim().to_owned()),
        })
    }

    /// # Errors
    /// A sentence that says why a daemon can't be asked. What hosts don't say is in the overview itself.
    pub(super) async fn read_overview(&self) -> Result<ClusterOverview, String> {
        let (client, url, token) = match self {
            Self::Hosts(site) => return Ok(cluster_status::read_cluster(site).await),
            Self::Daemon { client, url, token } => (client, url, token),
        };
        let answer = client.get(url).bearer_auth(token.expose()).send().await;
        let answer = answer.map_err(|error| error.to_string())?;
        let status = answer.status();
        let text = answer.bytes().await.map_err(|error| error.to_string())?;
        match status.is_success() {
            true => serde_json::from_slice(&text).map_err(|error| {
                format!(
                    "unexpected response from {url} (it may run another kopsrun version): {error}"
                )
            }),
            false => Err(format!(
                "{url}: {status}: {}",
                String::from_utf8_lossy(&text)
            )),
        }
    }
}

fn read(path: &Path, context: &CommandContext) -> Result<String, CliFailure> {
    let path = context.path(path);
    fs::read_to_string(&path).map_err(|error| file_failure(&path, &error.to_string()))
}
