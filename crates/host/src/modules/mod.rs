//! The modules, one file each. A new one is a file here and a line in [`TABLE`].

mod alternatives;
mod apt;
mod archive_files;
mod arguments;
pub mod assemble;
mod authorized_key;
pub(crate) mod background;
mod cert_info;
mod charset;
mod command;
mod connect;
mod copy;
mod cron;
mod dnf;
mod dpkg_selections;
mod external_module;
mod fetch;
mod file;
mod find;
mod getent;
mod group;
mod helm;
mod hostname;
mod http;
pub mod inspect;
mod internal_tar;
mod iptables;
mod known_hosts;
mod kubernetes;
mod kubespray_kube;
mod listen;
mod locale_gen;
mod make;
mod modprobe;
mod mount;
mod ownership;
mod package;
mod package_facts;
mod package_repositories;
mod pam_limits;
mod ping;
mod pip;
mod pipe;
mod raw;
mod replace_file;
mod rhsm_repository;
mod script;
mod selinux;
mod service_facts;
mod setup;
mod slurp;
mod stat;
pub mod synchronize;
mod sysctl;
mod systemd;
mod tempfile;
mod text_files;
mod timezone;
mod unarchive;
mod user;
mod wait_for;

use crate::{ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ModuleTask, normalise};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// One module: its arguments as a type, and what it does.
///
/// The arguments arrive normalised by [`Self::SPEC`]: aliases carry the real name, values have the type that the
/// specification gives, defaults are filled in, absent optional arguments are absent (`Option` fields).
pub trait Module: DeserializeOwned {
    const SPEC: ModuleSpec;

    /// Brings the host to the state that was asked for, or with `cx.check()` only says what it would change.
    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure>;
}

pub(crate) struct ModuleEntry {
    pub(crate) spec: &'static ModuleSpec,
    run: fn(Map<String, Value>, &ModuleContext) -> Result<ModuleOutcome, ModuleFailure>,
    #[cfg(test)]
    pub(crate) read: fn(Map<String, Value>) -> Result<(), String>,
}

struct ModuleOf<M>(std::marker::PhantomData<M>);

impl<M: Module> ModuleOf<M> {
    const ENTRY: ModuleEntry = ModuleEntry {
        spec: &M::SPEC,
        run: start::<M>,
        #[cfg(test)]
        read: |args| read::<M>(args).map(drop).map_err(|error| error.to_string()),
    };
}

/// All modules, by name.
pub(crate) static TABLE: &[ModuleEntry] = &[
    ModuleOf::<alternatives::AlternativesArgs>::ENTRY,
    ModuleOf::<apt::AptArgs>::ENTRY,
    ModuleOf::<package::PackageArgs>::ENTRY,
    ModuleOf::<internal_tar::PackArgs>::ENTRY,
    ModuleOf::<internal_tar::UnpackArgs>::ENTRY,
    ModuleOf::<inspect::InspectArgs>::ENTRY,
    ModuleOf::<inspect::ProcessesArgs>::ENTRY,
    ModuleOf::<archive_files::ArchiveArgs>::ENTRY,
    ModuleOf::<background::AsyncStatus>::ENTRY,
    ModuleOf::<background::BackgroundArgs>::ENTRY,
    ModuleOf::<external_module::ExternalModuleArgs>::ENTRY,
    ModuleOf::<assemble::AssembleArgs>::ENTRY,
    ModuleOf::<authorized_key::AuthorizedKey>::ENTRY,
    ModuleOf::<text_files::blockinfile::BlockInFileArgs>::ENTRY,
    ModuleOf::<cert_info::CertInfo>::ENTRY,
    ModuleOf::<command::CommandArgs>::ENTRY,
    ModuleOf::<command::ShellArgs>::ENTRY,
    ModuleOf::<connect::ConnectArgs>::ENTRY,
    ModuleOf::<listen::ListenArgs>::ENTRY,
    ModuleOf::<pipe::PipeArgs>::ENTRY,
    ModuleOf::<copy::CopyArgs>::ENTRY,
    ModuleOf::<copy::TemplateArgs>::ENTRY,
    ModuleOf::<copy::ReceivedTree>::ENTRY,
    ModuleOf::<cron::CronArgs>::ENTRY,
    ModuleOf::<dnf::DnfArgs>::ENTRY,
    ModuleOf::<dpkg_selections::DpkgSelections>::ENTRY,
    ModuleOf::<fetch::FetchArgs>::ENTRY,
    ModuleOf::<file::FileArgs>::ENTRY,
    ModuleOf::<find::FindArgs>::ENTRY,
    ModuleOf::<http::get_url::GetUrl>::ENTRY,
    ModuleOf::<getent::GetentArgs>::ENTRY,
    ModuleOf::<group::GroupArgs>::ENTRY,
    ModuleOf::<helm::info::HelmInfo>::ENTRY,
    ModuleOf::<helm::release::HelmRelease>::ENTRY,
    ModuleOf::<helm::repository::HelmRepository>::ENTRY,
    ModuleOf::<hostname::HostnameArgs>::ENTRY,
    ModuleOf::<text_files::ini_file::IniFile>::ENTRY,
    ModuleOf::<iptables::IptablesArgs>::ENTRY,
    ModuleOf::<known_hosts::KnownHostsModule>::ENTRY,
    ModuleOf::<kubespray_kube::KubeArgs>::ENTRY,
    ModuleOf::<kubernetes::drain::DrainModuleArgs>::ENTRY,
    ModuleOf::<kubernetes::info::InfoArgs>::ENTRY,
    ModuleOf::<kubernetes::k8s::K8sArgs>::ENTRY,
    ModuleOf::<kubernetes::node::KubeNode>::ENTRY,
    ModuleOf::<text_files::lineinfile::LineInFileArgs>::ENTRY,
    ModuleOf::<locale_gen::LocaleGen>::ENTRY,
    ModuleOf::<make::MakeArgs>::ENTRY,
    ModuleOf::<modprobe::ModprobeArgs>::ENTRY,
    ModuleOf::<mount::MountArgs>::ENTRY,
    ModuleOf::<package_facts::PackageFacts>::ENTRY,
    ModuleOf::<pam_limits::PamLimits>::ENTRY,
    ModuleOf::<ping::PingArgs>::ENTRY,
    ModuleOf::<pip::PipArgs>::ENTRY,
    ModuleOf::<raw::RawModuleArgs>::ENTRY,
    ModuleOf::<text_files::replace::ReplaceArgs>::ENTRY,
    ModuleOf::<script::ScriptArgs>::ENTRY,
    ModuleOf::<selinux::SelinuxArgs>::ENTRY,
    ModuleOf::<service_facts::ServiceFacts>::ENTRY,
    ModuleOf::<setup::SetupArgs>::ENTRY,
    ModuleOf::<slurp::SlurpArgs>::ENTRY,
    ModuleOf::<package_repositories::apt_key::AptKey>::ENTRY,
    ModuleOf::<package_repositories::apt_repository::AptRepository>::ENTRY,
    ModuleOf::<package_repositories::deb822::Deb822Args>::ENTRY,
    ModuleOf::<rhsm_repository::RhsmRepositoryArgs>::ENTRY,
    ModuleOf::<package_repositories::rpm_key::RpmKey>::ENTRY,
    ModuleOf::<package_repositories::yum_repository::YumRepository>::ENTRY,
    ModuleOf::<stat::StatArgs>::ENTRY,
    ModuleOf::<synchronize::ListArgs>::ENTRY,
    ModuleOf::<synchronize::PutArgs>::ENTRY,
    ModuleOf::<synchronize::ReadArgs>::ENTRY,
    ModuleOf::<sysctl::SysctlArgs>::ENTRY,
    ModuleOf::<systemd::ServiceArgs>::ENTRY,
    ModuleOf::<systemd::SystemdArgs>::ENTRY,
    ModuleOf::<tempfile::TempfileArgs>::ENTRY,
    ModuleOf::<timezone::TimezoneArgs>::ENTRY,
    ModuleOf::<unarchive::UnarchiveArgs>::ENTRY,
    ModuleOf::<http::uri::UriArgs>::ENTRY,
    ModuleOf::<user::UserArgs>::ENTRY,
    ModuleOf::<wait_for::WaitFor>::ENTRY,
];

/// They manage parts of Linux. Elsewhere they would fail halfway, or write files that nothing reads.
const LINUX_MODULES: &[&str] = &[
    "alternatives",
    "apt",
    "apt_key",
    "apt_repository",
    "deb822_repository",
    "dnf",
    "dpkg_selections",
    "getent",
    "group",
    "hostname",
    "iptables",
    "locale_gen",
    "modprobe",
    "mount",
    "package",
    "package_facts",
    "pam_limits",
    "rhsm_repository",
    "rpm_key",
    "selinux",
    "service",
    "service_facts",
    "sysctl",
    "systemd_service",
    "timezone",
    "user",
    "yum_repository",
];

#[test]
fn linux_modules_have_their_own_names() {
    for name in LINUX_MODULES {
        assert_eq!(entry(name).expect("a module").spec.name, *name);
    }
}

fn start<M: Module>(
    args: Map<String, Value>,
    cx: &ModuleContext,
) -> Result<ModuleOutcome, ModuleFailure> {
    let typed = read::<M>(args)
        .map_err(|error| ModuleFailure::new(format!("{}: {error}", M::SPEC.name)))?;
    typed.run(cx)
}

fn read<M: Module>(args: Map<String, Value>) -> Result<M, serde_json::Error> {
    M::deserialize(arguments::TaskArguments(args))
}

/// Runs one task in this process, as this user. Whatever goes wrong is a failed outcome.
pub fn run(task: &ModuleTask, cx: &ModuleContext) -> ModuleOutcome {
    let result = entry(&task.module).and_then(|entry| {
        if !crate::platform::IS_LINUX && LINUX_MODULES.contains(&entry.spec.name) {
            return Err(ModuleFailure::new(format!(
                "the module {} needs Linux, so it can't run on this controller",
                entry.spec.name
            )));
        }
        let args = normalise(entry.spec, &task.args)?;
        if task.check && !entry.spec.check_mode {
            let mut skipped = ModuleOutcome::ok().msg(format!(
                "remote module ({}) does not support check mode",
                entry.spec.name
            ));
            skipped.skipped = true;
            return Ok(skipped);
        }
        (entry.run)(args, cx)
    });
    let mut outcome = result.unwrap_or_else(ModuleOutcome::from);
    let warnings = cx.take_warnings();
    if !warnings.is_empty() {
        outcome.data.insert("warnings".to_owned(), warnings.into());
    }
    outcome
}

fn entry(name: &str) -> Result<&'static ModuleEntry, ModuleFailure> {
    let short = crate::spec::short_name(name);
    TABLE
        .iter()
        .find(|entry| entry.spec.name == short || entry.spec.aliases.contains(&short))
        .ok_or_else(|| ModuleFailure::new(format!("this agent has no module named {name:?}")))
}

/// What unit tests of modules share.
#[cfg(test)]
pub(crate) mod test {
    use super::*;
    use std::path::Path;

    /// Runs a module for real.
    pub(crate) fn run(module: &str, args: Value) -> ModuleOutcome {
        super::run(&task(module, args), &ModuleContext::local(false, true))
    }

    /// Runs a module in check mode.
    pub(crate) fn check(module: &str, args: Value) -> ModuleOutcome {
        let mut task = task(module, args);
        task.check = true;
        super::run(&task, &ModuleContext::local(true, true))
    }

    /// Runs a module that finds `content` as its blob of that name.
    pub(crate) fn run_with(module: &str, args: Value, content: &[u8]) -> ModuleOutcome {
        let mut cx = ModuleContext::local(false, true);
        cx.add_blob("content", content.to_vec());
        super::run(&task(module, args), &cx)
    }

    pub(crate) fn task(module: &str, args: Value) -> ModuleTask {
        let Value::Object(args) = args else {
            panic!("arguments are a dictionary")
        };
        ModuleTask {
            module: module.to_owned(),
            args,
            ..ModuleTask::default()
        }
    }

    pub(crate) fn mode(path: impl AsRef<Path>) -> u32 {
        use std::os::unix::fs::PermissionsExt;
        path.as_ref()
            .metadata()
            .expect("it exists")
            .permissions()
            .mode()
            & 0o7777
    }
}
