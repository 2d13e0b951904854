//! Splitting lines into words, as ssh_config and as a shell does.

use host::words::WordSyntax;

/// Splits one line of ssh_config: keyword (in lower case) and arguments. None: blank or a comment.
pub(crate) fn split_line(line: &str) -> Result<Option<(String, Vec<String>)>, String> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let end = line
        .find(|c: char| c.is_ascii_whitespace() || c == '=')
        .unwrap_or(line.len());
    let (keyword, rest) = line.split_at(end);
    let rest = rest.trim_start();
    let rest = rest.strip_prefix('=').unwrap_or(rest);
    let args = if keyword.eq_ignore_ascii_case("proxycommand") && !rest.is_empty() {
        // Its quotes and comments are the shell's.
        vec![rest.trim_start().to_owned()]
    } else {
        WordSyntax::SshConfig.split_texts(rest)?
    };
    if args.is_empty() {
        return Err(format!("{keyword} has no value"));
    }
    Ok(Some((keyword.to_ascii_lowercase(), args)))
}

/// Splits a string of command line arguments (`ansible_ssh_common_args`) as a shell does.
pub(crate) fn split_shell(text: &str) -> Result<Vec<String>, String> {
    WordSyntax::Shlex.split_texts(text)
}
