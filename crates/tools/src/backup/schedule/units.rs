//! The systemd units of a job, and a crontab line for controllers without systemd.

use super::ScheduledJob;
use std::path::{Path, PathBuf};

/// The directory in which the units are installed.
pub const UNITS: &str = "/etc/systemd/system";

const SANDBOX: &str = "NoNewPrivileges=true\nProtectSystem=strict\nPrivateTmp=true\nProtectKernelTunables=true\nProtectKernelModules=true\n\
    ProtectControlGroups=true\nLockPersonality=true\nRestrictRealtime=true\nRestrictSUIDSGID=true\n\
    RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK\n";

/// The user account under which a job runs. The job uses that user's keys and backup sets.
pub struct JobAccount<'a> {
    pub user: &'a str,
    pub home: &'a Path,
    /// The user's `XDG_STATE_HOME`.
    pub state_home: Option<&'a str>,
    /// True if the controller is itself a host of the cluster. The job then needs sudo and
    /// `/var/lib`, which the unit's sandbox would forbid.
    pub is_on_cluster_host: bool,
}

/// The name and content of a systemd unit file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SystemdUnit {
    pub name: String,
    pub text: String,
}

/// Quotes one word for a unit file, so that systemd expands no specifier in it. A dollar sign stays:
/// systemd expands variables only in a command's arguments (systemd.service(5)).
fn word(text: &str) -> String {
    let escaped = text
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
        .replace('%', "%%");
    format!("\"{escaped}\"")
}

/// Returns the names of a job's service, its timer, and the service for its test run (`--trial`).
/// The names of two jobs can't collide, because no job name contains a dot.
pub fn unit_names(job: &str) -> [String; 3] {
    ["service", "timer", "trial.service"].map(|kind| format!("kopsrun-{job}.{kind}"))
}

/// Builds the units of a job, in the order of [`unit_names`].
///
/// `writable` lists the directories that the job writes to; everything else is read-only for it.
/// A missing directory, such as a disk that isn't mounted, doesn't keep the job from running.
pub fn units(
    job: &ScheduledJob,
    program: &Path,
    account: &JobAccount<'_>,
    writable: &[PathBuf],
) -> [SystemdUnit; 3] {
    let writable: String = writable
        .iter()
        .map(|path| format!("ReadWritePaths={}\n", word(&format!("-{}", path.display()))))
        .collect();
    let sandbox = if account.is_on_cluster_host {
        "# No sandbox: the job reads etcd and runs its drill on this machine.\n".to_owned()
    } else {
        format!("{SANDBOX}{writable}")
    };

    let service = |options: &str| {
        format!(
            "# Written by kopsrun backup schedule add. To remove it: kopsrun backup schedule remove {job}\n\
         [Unit]\nDescription=kopsrun: scheduled backup {job}\nWants=network-online.target\nAfter=network-online.target\n\n\
         [Service]\nType=oneshot\nUser={user}\nExecStart={program} backup schedule run {job}{options}\nEnvironment={home}{state}\nWorkingDirectory={directory}\n\
         UMask=0077\nTimeoutStartSec=6h\nNice=10\n{sandbox}",
            job = job.name,
            program = word(&program.display().to_string()),
            user = account.user.replace('%', "%%"),
            home = word(&format!("HOME={}", account.home.display())),
            state = account.state_home.map_or_else(String::new, |dir| format!(
                " {}",
                word(&format!("XDG_STATE_HOME={dir}"))
            )),
            directory = job.directory.display().to_string().replace('%', "%%"),
        )
    };

    // systemd never runs one service twice at once. With `Persistent=true`, it makes up for a run
    // that was missed while the controller was powered off.
    let timer = format!(
        "# Written by kopsrun backup schedule add. To remove it: kopsrun backup schedule remove {job}\n\
         [Unit]\nDescription=kopsrun: timer for the scheduled backup {job}\n\n\
         [Timer]\nOnCalendar={calendar}\nRandomizedDelaySec={jitter}\nPersistent=true\n\n\
         [Install]\nWantedBy=timers.target\n",
        job = job.name,
        calendar = job.timing.calendar,
        jitter = job.timing.jitter,
    );

    let [service_name, timer_name, trial_name] = unit_names(&job.name);
    [
        (service_name, service("")),
        (timer_name, timer),
        (trial_name, service(" --trial")),
    ]
    .map(|(name, text)| SystemdUnit { name, text })
}

/// Returns a crontab line, with which the job itself waits for its random delay.
pub fn crontab(job: &ScheduledJob, program: &Path) -> String {
    let cron = &job.timing.cron;
    let program = program.display().to_string().replace('\'', r"'\''");
    // cron reads an unescaped percent sign as a newline.
    let line = format!(
        "{cron} '{program}' backup schedule run {} --spread",
        job.name
    );
    format!("{}\n", line.replace('%', "\\%"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::schedule::CalendarTiming;

    #[test]
    fn units_quote_what_they_hold() {
        let job = ScheduledJob {
            name: "b".to_owned(),
            timing: CalendarTiming::every(std::time::Duration::from_hours(6)).expect("a rhythm"),
            directory: "/srv/a %b".into(),
            create: Vec::new(),
            drill: None,
            prune: None,
            metrics: None,
            ping: None,
            ping_failure: None,
            key: None,
        };
        let program = Path::new("/opt/100%/kops run");
        let account = JobAccount {
            user: "ops",
            home: Path::new("/home/ops"),
            state_home: Some("/srv/state"),
            is_on_cluster_host: false,
        };

        let [service, timer, _] = units(&job, program, &account, &["/var/$x".into()]);
        assert!(service.text.contains("\nUser=ops\n"));
        assert!(
            service
                .text
                .contains("Environment=\"HOME=/home/ops\" \"XDG_STATE_HOME=/srv/state\"\n")
        );
        assert!(
            service
                .text
                .contains("ExecStart=\"/opt/100%%/kops run\" backup schedule run b\n"),
            "{}",
            service.text
        );
        assert!(service.text.contains("ReadWritePaths=\"-/var/$x\"\n"));
        assert!(service.text.contains("\nWorkingDirectory=/srv/a %%b\n"));
        assert!(
            timer.text.contains("Persistent=true")
                && timer.text.contains("OnCalendar=*-*-* 00/6:00:00")
        );
        assert_eq!(
            crontab(&job, program),
            "0 */6 * * * '/opt/100\\%/kops run' backup schedule run b --spread\n"
        );
    }
}
