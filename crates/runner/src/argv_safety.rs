//! Whether everybody on a host may see a call's arguments, as they see the command lines of processes.

use super::module_call::ModuleCall;
use kopsrun_language::playbook::ArgumentStyle;
use kopsrun_language::value::Value;

impl ModuleCall<'_> {
    /// True when the arguments stand in the playbook as they are, so that none can come from a vault, a prompt or the
    /// environment, and `no_log` doesn't hide them.
    pub(super) fn is_safe_in_argv(&self) -> bool {
        let task = &self.attempt.task;
        let args = &task.args;
        // An action plugin makes other arguments of them.
        let style = args.foreign.as_ref().map(|module| module.style);
        style != Some(ArgumentStyle::ActionPlugin)
            && args.whole.is_none()
            && args.free_form.is_none()
            && args.map.values().all(|var| is_plain(&var.value))
            && task.frame.defaults().is_empty()
            && !self.attempt.is_no_log(self.templar)
    }
}

/// Neither a template nor encrypted.
pub(super) fn is_plain(value: &Value) -> bool {
    match value {
        Value::Str(text) => !text.text.contains('{'),
        Value::List(items) => items.read().is_ok_and(|items| items.iter().all(is_plain)),
        Value::None | Value::Bool(_) | Value::Int(_) | Value::Float(_) => true,
        _ => false,
    }
}
