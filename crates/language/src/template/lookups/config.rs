//! `lookup('config')`: settings by their names in Ansible, and the common options of its connection, shell and become plugins.

use super::variables::settings;
use crate::template::TemplateError;
use crate::template::eval::args::CallArgs;
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::Value;

/// Plugins, an option of theirs, the variables that set it (the strongest first), and the setting that holds otherwise.
#[rustfmt::skip]
const PLUGIN_OPTIONS: &[(&[&str], &str, &[&str], &str)] = &[
    (SSH, "host", &["ansible_ssh_host", "ansible_host", "inventory_hostname"], ""),
    (SSH, "host_key_checking", &["ansible_ssh_host_key_checking", "ansible_host_key_checking"], "HOST_KEY_CHECKING"),
    (SSH, "port", &["ansible_ssh_port", "ansible_port"], "DEFAULT_REMOTE_PORT"),
    (SSH, "private_key_file", &["ansible_ssh_private_key_file", "ansible_private_key_file"], "DEFAULT_PRIVATE_KEY_FILE"),
    (SSH, "remote_user", &["ansible_ssh_user", "ansible_user"], "DEFAULT_REMOTE_USER"),
    (SSH, "timeout", &["ansible_ssh_timeout"], "DEFAULT_TIMEOUT"),
    (&["shell sh"], "remote_tmp", &["ansible_remote_tmp"], "remote_tmp"),
    (&["become sudo", "become su"], "become_user", &["ansible_become_user"], "DEFAULT_BECOME_USER"),
];
const SSH: &[&str] = &["connection ssh"];

pub(super) fn config(
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let show_origin = args.take_flag("show_origin", false);
    let mut text = |name| args.take(name).map(|value| value.to_text());
    let missing = text("on_missing").unwrap_or_else(|| "error".to_owned());
    let plugin = match (text("plugin_type"), text("plugin_name")) {
        (None, None) => None,
        (Some(_), Some(_)) if show_origin => {
            return Err(TemplateError::new(
                "show_origin isn't supported for options of plugins",
            ));
        }
        (Some(kind), Some(name)) => Some(format!(
            "{kind} {}",
            name.trim_start_matches("ansible.builtin.")
        )),
        _ => {
            return Err(TemplateError::new(
                "Both plugin_type and plugin_name are required, cannot use one without the other",
            ));
        }
    };
    if !matches!(missing.as_str(), "error" | "warn" | "skip") {
        return Err(TemplateError::new(format!(
            "\"on_missing\" must be a string and one of \"error\", \"warn\" or \"skip\", not {missing}"
        )));
    }
    let mut found = Vec::new();
    for name in settings(args)? {
        let value = match &plugin {
            Some(plugin) => Some(plugin_option(interp, plugin, &name)?),
            // Names in small letters are options of plugins.
            None if name != name.to_uppercase() => None,
            None => interp.templar.settings().config.get(&name).cloned(),
        };
        match value {
            // Ansible 2.18 knows no origin of a global setting.
            Some(value) if show_origin => found.push(Value::list(vec![value, Value::None])),
            Some(value) => found.push(value),
            None if missing == "error" => {
                return Err(TemplateError::new(format!("Unable to find setting {name}")));
            }
            None => {}
        }
    }
    Ok(found)
}

/// An option that isn't in the table is an error whatever `on_missing` says: Ansible may have it.
fn plugin_option(interp: &mut TemplateInterpreter, plugin: &str, name: &str) -> EvalResult {
    let mut options = PLUGIN_OPTIONS.iter();
    let found = options.find(|(plugins, option, ..)| plugins.contains(&plugin) && *option == name);
    let Some((_, _, variables, setting)) = found else {
        let message = format!("Unable to find setting {name} of the plugin '{plugin}'");
        return Err(TemplateError::new(message).hint(
            "Only common options of plugins can be looked up. Read the option's variable instead.",
        ));
    };
    for variable in *variables {
        if let Some(value) = interp.lookup_variable(variable)? {
            let number = value.as_str().and_then(|text| text.parse().ok());
            let number = number.filter(|_| matches!(name, "port" | "timeout"));
            return Ok(number.map_or(value, Value::Int));
        }
    }
    let configured = interp.templar.settings().config.get(*setting);
    Ok(configured.cloned().unwrap_or(Value::None))
}
