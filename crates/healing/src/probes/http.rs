//! Checks that the controller runs over the network: HTTP, TCP and Prometheus queries.

use super::{WatchedNode, names};
use crate::policy::CheckResult;
use crate::settings::{HealSettings, HealthCheck, ProbeKind};
use futures::future::join_all;
use kopsrun_cluster::kube::KubeClient;
use kopsrun_facts::node;
use kopsrun_facts::urls::url_host;
use kopsrun_health::http_client::{TrustedCas, client_builder, innermost_reason};
use kopsrun_health::prometheus::{SeriesLabels, query_prometheus};
use reqwest::{Certificate, Client, ClientBuilder};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// Runs HTTP and TCP checks. It caches one HTTP client for each value of the setting `ca`.
#[derive(Default)]
pub(super) struct HttpProber(Mutex<BTreeMap<String, Client>>);

impl HttpProber {
    pub(super) async fn probe(
        &self,
        kube: &KubeClient,
        watched: &WatchedNode,
        known_address: Option<&str>,
        check: &HealthCheck,
    ) -> CheckResult {
        let limit = Duration::try_from(check.timeout).unwrap_or_default();
        let addresses = watched
            .node
            .iter()
            .flat_map(|one| node::addresses(one).use_for_this_node_only());
        let mut addresses = addresses.filter(|address| address.parse::<IpAddr>().is_ok());
        // Prefer the inventory's address. A node reports its own addresses, so it could direct the
        // check and its token anywhere.
        let ip = known_address
            .or_else(|| addresses.next())
            .unwrap_or(&watched.name);

        match &check.probe {
            ProbeKind::Tcp { port } => {
                match timeout(limit, TcpStream::connect((ip, *port))).await {
                    Ok(Ok(_)) => CheckResult::Fine,
                    Ok(Err(error)) => CheckResult::Bad(format!("port {port}: {error}")),
                    Err(_) => CheckResult::Bad(format!("port {port}: no answer within {limit:?}")),
                }
            }
            ProbeKind::Http {
                url,
                ok,
                ca,
                token_file,
            } => {
                let url = url
                    .replace("{ip}", &url_host(ip))
                    .replace("{node}", &watched.name);
                let client = match self.client(kube, ca).await {
                    Ok(client) => client,
                    Err(why) => return CheckResult::Broken(why),
                };

                let mut request = client.get(&url).timeout(limit);
                if let Some(file) = token_file {
                    match tokio::fs::read_to_string(file).await {
                        Ok(token) => request = request.bearer_auth(token.trim()),
                        Err(error) => {
                            return CheckResult::Broken(format!("{}: {error}", file.display()));
                        }
                    }
                }

                match request.send().await {
                    Ok(answer) if ok.contains(&answer.status().as_u16()) => CheckResult::Fine,
                    Ok(answer) => CheckResult::Bad(format!("HTTP status {}", answer.status())),
                    Err(error) if error.is_builder() => {
                        CheckResult::Broken(innermost_reason(&error))
                    }
                    Err(error) => CheckResult::Bad(innermost_reason(&error)),
                }
            }
            _ => CheckResult::Fine,
        }
    }

    async fn client(&self, kube: &KubeClient, ca: &str) -> Result<Client, String> {
        let mut clients = self.0.lock().await;
        if let Some(client) = clients.get(ca) {
            return Ok(client.clone());
        }

        let trusted = match ca {
            "system" => Ok(TrustedCas::SystemAnd(None)),
            "cluster" => {
                let authorities = kube.authorities().iter();
                let read = authorities.map(|der| Certificate::from_der(der));
                read.collect::<Result<_, _>>().map(TrustedCas::Only)
            }
            file => {
                let pem = tokio::fs::read(file)
                    .await
                    .map_err(|e| format!("{file}: {e}"))?;
                Certificate::from_pem_bundle(&pem).map(TrustedCas::Only)
            }
        };

        let client = trusted
            .and_then(client_builder)
            // The nodes are in the operator's own network.
            .map(ClientBuilder::no_proxy)
            .and_then(ClientBuilder::build)
            .map_err(|error| innermost_reason(&error))?;
        clients.insert(ca.to_owned(), client.clone());
        Ok(client)
    }

    /// Runs each distinct Prometheus query of the settings once, for all nodes together.
    pub(super) async fn queries(&self, settings: &HealSettings) -> PrometheusResults {
        let checks = settings.rules.iter().flat_map(|rule| &rule.checks);
        let wanted: BTreeSet<(&str, &str)> = checks
            .filter_map(|check| match &check.probe {
                ProbeKind::Prometheus { url, query } => Some((url.as_str(), query.as_str())),
                _ => None,
            })
            .collect();
        let asked = wanted.into_iter().map(|(url, query)| async move {
            let answer = query_prometheus(url, query).await;
            ((url.to_owned(), query.to_owned()), answer)
        });
        PrometheusResults(join_all(asked).await.into_iter().collect())
    }
}

/// The labels of each series that Prometheus returned, or the error, by URL and query.
pub(super) struct PrometheusResults(BTreeMap<(String, String), Result<Vec<SeriesLabels>, String>>);

impl PrometheusResults {
    pub(super) fn result_for_node(
        &self,
        watched: &WatchedNode,
        url: &str,
        query: &str,
    ) -> CheckResult {
        let answer = self.0.get(&(url.to_owned(), query.to_owned()));
        let series = match answer {
            Some(Ok(series)) => series,
            Some(Err(why)) => return CheckResult::Broken(why.clone()),
            None => return CheckResult::Broken("Prometheus was not queried".to_owned()),
        };

        let names = names(watched);
        let is_node_name = |text: &String| {
            let host = text
                .rsplit_once(':')
                .map_or(text.as_str(), |(host, _)| host);
            names.contains(&text.as_str()) || names.contains(&host)
        };
        let is_about_node = |labels: &SeriesLabels| {
            ["node", "instance"]
                .iter()
                .filter_map(|key| labels.get(*key))
                .any(is_node_name)
        };

        if series.iter().any(is_about_node) {
            CheckResult::Bad(format!("the Prometheus query matches this node: {query}"))
        } else {
            CheckResult::Fine
        }
    }
}
