//! The hash of a user's password.

use super::UserArgs;
use crate::{ModuleContext, ModuleFailure};

impl UserArgs {
    /// The hash to set for a user who has the hash `old`. A lock makes no difference.
    pub(super) fn new_password(&self, old: Option<&str>) -> Option<&str> {
        let old = old.map(|old| old.trim_start_matches('!'));
        self.password.as_deref().filter(|new| {
            self.update_password == "always" && old != Some(new.trim_start_matches('!'))
        })
    }

    /// By standard input: arguments are visible to everybody.
    pub(super) fn set_password(&self, cx: &ModuleContext, hash: &str) -> Result<(), ModuleFailure> {
        if hash.contains('\n') || hash.contains(':') {
            return Err(ModuleFailure::new(
                "password must be one hash, without colons and line breaks",
            ));
        }
        if !cx.check() {
            let lock = if self.password_lock == Some(true) {
                "!"
            } else {
                ""
            };
            cx.process("chpasswd")
                .arg("--encrypted")
                .stdin(format!("{}:{lock}{hash}\n", self.name).into_bytes())
                .system()
                .run()?
                .check("cannot set the password")?;
        }
        Ok(())
    }
}

/// Whether Ansible's module doubts that this is a hash of crypt(5), or one of the usual marks for no password.
pub(super) fn is_plain(password: &str) -> bool {
    if ["", "*", "!", "*************"].contains(&password) {
        return false;
    }
    let fields: Vec<&str> = password.split('$').collect();
    let [_, method, .., digest] = fields[..] else {
        return true;
    };
    let length = match method {
        "1" => 22,
        "5" | "y" => 43,
        "6" => 86,
        _ => digest.len(),
    };
    let is_digit = |letter: char| letter.is_ascii_alphanumeric() || "./=".contains(letter);
    password.contains([':', '*', '!']) || digest.len() != length || !digest.chars().all(is_digit)
}
