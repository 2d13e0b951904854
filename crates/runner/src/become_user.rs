//! How a user is changed on a host. Tasks and cluster operations share these rules.

use super::keywords::boolean;
use super::request::BecomeSettings;
use host::BecomeUser;
use kopsrun_language::playbook::InheritedKeyword;
use kopsrun_language::value::Value;

/// The variables that say whether and how a user is changed.
pub(super) const BECOME_VARIABLES: &[&str] = &[
    "ansible_become",
    "ansible_become_user",
    "ansible_become_method",
    "ansible_become_password",
    "ansible_become_pass",
    "ansible_become_exe",
    "ansible_become_flags",
    "ansible_sudo_pass",
    "ansible_sudo_exe",
    "ansible_sudo_flags",
    "ansible_su_pass",
    "ansible_su_exe",
    "ansible_su_flags",
];

impl BecomeSettings {
    /// Whether this value of `ansible_become` turns it on.
    pub fn is_enabled_by(value: &Value) -> bool {
        boolean(value).unwrap_or(false)
    }

    /// As in Ansible, the host's `variable` wins over the task's `keyword`, and that over these settings.
    ///
    /// # Errors
    /// The first one of `variable` or `keyword`.
    pub fn resolve_user<E>(
        &self,
        variable: impl Fn(&str) -> Result<Option<String>, E>,
        keyword: impl Fn(InheritedKeyword) -> Result<Option<String>, E>,
    ) -> Result<BecomeUser, E> {
        let first = |names: &[&str]| {
            let mut values = names.iter().filter_map(|name| variable(name).transpose());
            values.next().transpose()
        };
        let pick = |names: &[&str], word, default: &Option<String>| {
            Ok::<_, E>(match first(names)? {
                None => keyword(word)?.or_else(|| default.clone()),
                value => value,
            })
        };
        let (user, method) = (InheritedKeyword::BecomeUser, InheritedKeyword::BecomeMethod);
        let user = pick(&["ansible_become_user"], user, &self.user)?;
        let method = pick(&["ansible_become_method"], method, &self.method)?;
        let method = method.as_deref().unwrap_or("sudo");
        let method = method.rsplit('.').next().unwrap_or_default();
        let of_method = |what: &str| format!("ansible_{method}_{what}");
        let password = first(&[
            "ansible_become_password",
            "ansible_become_pass",
            &of_method("pass"),
        ])?;
        let detail = |what: &str, word, default: &Option<String>| {
            if let Some(value) = first(&[&format!("ansible_become_{what}"), &of_method(what)])? {
                return Ok(Some(value));
            }
            Ok::<_, E>(pick(&[], word, default)?.filter(|text| !text.is_empty()))
        };
        Ok(BecomeUser {
            user: user.unwrap_or_else(|| "root".to_owned()),
            method: method.to_owned(),
            password: password.or_else(|| Some(self.password.as_ref()?.expose().clone())),
            exe: detail("exe", InheritedKeyword::BecomeExe, &self.exe)?,
            flags: detail("flags", InheritedKeyword::BecomeFlags, &self.flags)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_win_and_have_the_names_of_their_method() {
        let typed = BecomeSettings {
            method: Some("sudo".to_owned()),
            flags: Some("-l".to_owned()),
            ..BecomeSettings::default()
        };
        let variable = |name: &str| {
            Ok::<_, ()>(match name {
                "ansible_become_method" => Some("ansible.builtin.su".to_owned()),
                "ansible_su_pass" | "ansible_sudo_pass" | "ansible_su_exe" => Some(name.to_owned()),
                _ => None,
            })
        };
        let found = typed.resolve_user(variable, |_| Ok(None)).expect("a user");
        assert_eq!((found.user.as_str(), found.method.as_str()), ("root", "su"));
        assert_eq!(found.password.as_deref(), Some("ansible_su_pass"));
        assert_eq!(found.exe.as_deref(), Some("ansible_su_exe"));
        assert_eq!(found.flags.as_deref(), Some("-l"));
    }
}
