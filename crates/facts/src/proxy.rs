//! The HTTP proxy through which a machine gets packages and images. The variables are kubespray's.
//!
//! Only package managers and the container runtime get the proxy settings. kubeadm must not get
//! them, because it would copy them into the control plane's manifests.

use crate::node;
use crate::settings::{items, to_text};
use crate::spec::{ApiEndpoint, ClusterSpec};
use indexmap::IndexSet;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::variables::{self, Variable};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Environment variables by name. The values may contain a password.
pub type ProxyEnvironment = BTreeMap<String, String>;

const PROXIES: [Variable<Json>; 2] = [variables::HTTP_PROXY, variables::HTTPS_PROXY];
const EXCEPTIONS: [Variable<Json>; 2] = [variables::NO_PROXY, variables::ADDITIONAL_NO_PROXY];

/// Returns the environment for a package manager. It is empty without a proxy. Connects to no host.
///
/// # Errors
/// One of the variables has a wrong value.
pub fn for_packages(site: &ClusterSite, host: &str) -> Result<ProxyEnvironment, OperationError> {
    read_environment(site, host, false)
}

/// Returns the environment for the container runtime.
///
/// By default all nodes bypass the proxy: the runtime may pull from a registry on any node, and the
/// network plugins that it starts call the API server.
///
/// # Errors
/// As [`for_packages`].
pub fn for_runtime(site: &ClusterSite, host: &str) -> Result<ProxyEnvironment, OperationError> {
    let is_short = site.variable(host, variables::NO_PROXY_EXCLUDE_WORKERS)? == Some(true);
    read_environment(site, host, !is_short)
}

/// Returns the name and value of the step file variable `kopsrun_proxy`, which maps each host to
/// the environment of its package manager.
///
/// # Errors
/// As [`for_packages`].
pub fn step_variable<'a>(
    site: &ClusterSite,
    hosts: impl IntoIterator<Item = &'a str>,
) -> Result<(&'static str, Json), OperationError> {
    let environments = hosts
        .into_iter()
        .map(|host| Ok((host, for_packages(site, host)?)));
    let all: Result<BTreeMap<_, _>, OperationError> = environments.collect();
    Ok(("kopsrun_proxy", json!(all?)))
}

fn read_environment(
    site: &ClusterSite,
    host: &str,
    with_workers: bool,
) -> Result<ProxyEnvironment, OperationError> {
    let value = |variable| Ok(site.variable(host, variable)?.unwrap_or_default());
    let inside = || {
        let spec = ClusterSpec::read(site)?;
        let hosts = if with_workers {
            spec.hosts()
        } else {
            spec.control_plane_hosts.clone()
        };
        let hosts = hosts.iter().map(String::as_str).chain([host]);
        let addresses = hosts.filter_map(|name| node::address(site, name));
        Ok(list_inside(&spec).into_iter().chain(addresses).collect())
    };
    build_environment(host, value, inside)
}

/// Returns the names and address ranges inside the cluster, which must bypass the proxy.
fn list_inside(spec: &ClusterSpec) -> Vec<String> {
    let networking = &spec.cluster_overrides["networking"];
    let setting = |key: &str, own: &str| networking[key].as_str().unwrap_or(own).to_owned();
    let mut inside = vec![
        "localhost,127.0.0.1,::1,.svc".to_owned(),
        format!(".{}", setting("dnsDomain", &spec.dns_domain)),
        setting("podSubnet", &spec.pod_subnet),
        setting("serviceSubnet", &spec.service_subnet),
    ];
    if let ApiEndpoint::External { host, address, .. } = &spec.endpoint {
        inside.extend([host].into_iter().chain(address).cloned());
    }
    inside
}

/// Returns whether the text needs no quotes in a unit's environment file.
fn is_plain(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_graphic() && !"\"'\\".contains(c))
}

/// Builds the proxy environment from the inventory variables that `value` reads. `inside` lists the
/// cluster's own names and addresses for `no_proxy`, and is called only if there is a proxy.
fn build_environment(
    host: &str,
    value: impl Fn(Variable<Json>) -> Result<Json, OperationError>,
    inside: impl FnOnce() -> Result<Vec<String>, OperationError>,
) -> Result<ProxyEnvironment, OperationError> {
    let mut environment = ProxyEnvironment::new();
    for name in PROXIES {
        match value(name)? {
            found if found.is_null() || found == "" => {}
            Json::String(url)
                // With unescaped special characters, a part of the password would be taken for the
                // proxy's name, and shown in errors.
                if is_plain(&url)
                    && url.rsplit_once('@').is_none_or(|(user, _)| user.matches(['@', '#', '?', '/']).count() == 2)
                    && ["http://", "https://"]
                        .iter()
                        .any(|scheme| url.starts_with(scheme)) =>
            {
                environment.insert(name.to_string(), url);
            }
            // The value isn't shown, because it may contain a password.
            _ => {
                return Err(OperationError::new(format!(
                    "{host}: `{name}` must be a URL such as http://proxy.example.org:3128"
                ))
                .hint("in a password, write special characters as in a URL: %40 for @, %23 for #, %20 for a space"));
            }
        }
    }
    if environment.is_empty() {
        return Ok(environment);
    }

    let mut lists = Vec::new();
    for name in EXCEPTIONS {
        let found = value(name)?;
        let list = match &found {
            Json::Null | Json::Array(_) => items(&found).map(to_text).collect::<Vec<_>>().join(","),
            other => to_text(other),
        };
        if !list.split(',').all(|entry| is_plain(entry.trim())) {
            return Err(OperationError::new(format!(
                "{host}: `{name}` is {found}, but must be names and ranges with commas between them"
            )));
        }
        lists.push(list);
    }

    lists.extend(inside()?);
    let direct = lists.iter().flat_map(|list| list.split(',')).map(str::trim);
    let direct: IndexSet<&str> = direct.filter(|entry| !entry.is_empty()).collect();
    let direct: Vec<_> = direct.into_iter().collect();
    environment.insert(EXCEPTIONS[0].to_string(), direct.join(","));

    // apt and curl read the lower-case names. Go prefers the upper-case ones.
    let capitals: Vec<_> = environment
        .iter()
        .map(|(name, value)| (name.to_uppercase(), value.clone()))
        .collect();
    environment.extend(capitals);
    Ok(environment)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(variables: &Json) -> Result<ProxyEnvironment, OperationError> {
        let inside = || Ok(list_inside(&ClusterSpec::from_variables(variables)?));
        build_environment("w1", |name| Ok(variables[name.name()].clone()), inside)
    }

    #[test]
    fn the_cluster_is_excepted_whatever_no_proxy_says() {
        let environment = build(&json!({
            "https_proxy": "http://proxy:3128",
            "no_proxy": "mirror.corp, localhost",
            "additional_no_proxy": ["10.0.0.0/24"],
            "apiserver_loadbalancer_domain_name": "api.corp",
            "kubeadm_cluster_configuration": { "networking": { "podSubnet": "10.1.0.0/16" } },
        }))
        .expect("an environment");

        assert_eq!(
            environment.keys().collect::<Vec<_>>(),
            ["HTTPS_PROXY", "NO_PROXY", "https_proxy", "no_proxy"]
        );
        assert_eq!(
            environment["NO_PROXY"],
            "mirror.corp,localhost,10.0.0.0/24,127.0.0.1,::1,.svc,.cluster.local,10.1.0.0/16,10.96.0.0/12,api.corp"
        );
        assert_eq!(
            build(&json!({ "http_proxy": "", "no_proxy": "a" })),
            Ok(ProxyEnvironment::new())
        );
    }

    #[test]
    fn a_wrong_url_is_refused_without_its_password() {
        for url in [
            "u:secret@proxy:3128",
            "http://u:a@secret#b@proxy",
            "http://u:secret\nLD_PRELOAD=x@proxy",
        ] {
            let line = build(&json!({ "http_proxy": url }))
                .expect_err(url)
                .to_line();
            assert!(line.contains("`http_proxy`") && !line.contains("secret"));
        }
    }

    #[test]
    fn exceptions_with_only_spaces_between_them_are_refused() {
        let variables = json!({ "http_proxy": "http://proxy:3128", "no_proxy": "a.corp b.corp" });

        let why = build(&variables).expect_err("a refusal").message;

        assert!(why.starts_with("w1: `no_proxy` is "), "{why}");
        assert!(
            why.ends_with("must be names and ranges with commas between them"),
            "{why}"
        );
    }
}
