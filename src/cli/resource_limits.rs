//! Limits on parallel work, derived from the controller's processors and its limit of open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of hosts per processor. It is high because most of the time is spent waiting.
const HOSTS_PER_PROCESSOR: usize = 64;
const SOCKETS_PER_LOGIN: usize = 32;

/// Returns the default number of hosts to work on in parallel. It grows with the number of
/// processors, up to half of the limit of open files.
pub(crate) fn forks() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    max_forks(processors, count_files())
}

/// Returns the number of sockets that may wait while `logins` hosts log in, at most half of the
/// limit of open files. The number is limited because sshd drops a connection that waits longer
/// than its `LoginGraceTime`, which hardened hosts set to a minute.
pub(super) fn count_sockets(logins: usize) -> usize {
    open_many_files();
    logins
        .saturating_mul(SOCKETS_PER_LOGIN)
        .min(count_files() / 2)
}

fn count_files() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files).unwrap_or(usize::MAX)
}

fn max_forks(processors: usize, files: usize) -> usize {
    let most = (files / 2).clamp(1, 1000);
    (processors * HOSTS_PER_PROCESSOR).min(most)
}

/// Raises the soft limit of open files to the hard limit. Each connection is a file that stays open
/// for the whole run, and a thousand of them exceed the usual soft limit, but not the hard one.
pub(crate) fn open_many_files() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current < limit.maximum || limit.maximum.is_none() && limit.current.is_some() {
        let more = Rlimit {
            // macOS reports no maximum, and refuses more than its OPEN_MAX.
            current: limit.maximum.or(limit.current.max(Some(10_240))),
            ..limit
        };
        // Ignore a refusal: the connections over the limit then fail with their own errors.
        setrlimit(Resource::Nofile, more).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::max_forks;

    #[test]
    fn few_files_or_processors_mean_few_hosts() {
        assert_eq!(max_forks(1, 1_000_000), 64);
        assert_eq!(max_forks(2, 1_000_000), 128);
        assert_eq!(max_forks(64, 1_000_000), 1000);
        assert_eq!(max_forks(8, 256), 128);
        assert_eq!(max_forks(1, 1), 1);
    }
}
