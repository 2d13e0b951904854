//! Looks up names in the `/etc/hosts` of a machine.

use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_step_engine::OperationError;
use std::net::IpAddr;

/// Returns the address of `name`, or `None` if the file has no entry for it.
pub async fn read_entry(remote: &RemoteHost, name: &str) -> Result<Option<IpAddr>, OperationError> {
    let content = remote.read("/etc/hosts").await;
    let content = content.map_err(|error| OperationError::from_host_io(&remote.name, error))?;
    Ok(content.and_then(|bytes| look_up(&String::from_utf8_lossy(bytes.expose()), name)))
}

/// Returns the first address that a hosts file gives the name.
fn look_up(hosts_file: &str, name: &str) -> Option<IpAddr> {
    hosts_file.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse().ok()?;
        words
            .any(|word| word.eq_ignore_ascii_case(name))
            .then_some(address)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_looked_up_as_the_resolver_does() {
        let file =
            "# 10.0.0.9 api\n127.0.0.1 localhost\n10.0.0.100\tapi.corp API # old\n10.0.0.1 api\n";
        assert_eq!(look_up(file, "api"), "10.0.0.100".parse().ok());
        assert_eq!(look_up(file, "old"), None);
    }
}
