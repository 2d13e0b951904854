//! Reading files: Host, Match and Include.

use super::SshConfigOptions;
use super::words::split_line;
use crate::pattern;
use std::path::{Path, PathBuf};

/// As OpenSSH.
const MAX_DEPTH: usize = 16;
/// The `glob` crate recurses for each part of a path: thousands would overflow the stack.
const MAX_PATH_PARTS: usize = 128;

/// Whom the files are asked about.
#[derive(Debug, Clone)]
pub(crate) struct ConfigQuery<'a> {
    /// The name as somebody wrote it.
    pub original: &'a str,
    pub local_user: &'a str,
    pub home: &'a Path,
}

struct ConfigReader<'a> {
    query: &'a ConfigQuery<'a>,
    options: &'a mut SshConfigOptions,
    /// Where relative includes are looked up.
    folder: &'a Path,
    /// The host's name after HostName. `None` in the first pass.
    final_host: Option<&'a str>,
    wants_final_pass: bool,
}

/// A file of ssh_config.
pub(crate) struct ConfigFile {
    pub path: PathBuf,
    /// Otherwise a missing file says nothing.
    pub is_required: bool,
    /// Where relative includes are looked up.
    pub folder: PathBuf,
}

/// Adds what the files say to `options`. Errors name file and line.
///
/// After a `Match final`, all files are read a second time, and `Host` then sees the name that HostName gave.
pub(crate) fn read(
    files: &[ConfigFile],
    query: &ConfigQuery<'_>,
    options: &mut SshConfigOptions,
) -> Result<(), String> {
    if read_pass(files, query, options, None)? {
        let host = host_name(query, options);
        // The second pass can't change the name any more.
        options.set("hostname", vec!["%h".to_owned()]);
        read_pass(files, query, options, Some(&host))?;
    }
    Ok(())
}

/// Returns true if a file asks for the final pass.
fn read_pass(
    files: &[ConfigFile],
    query: &ConfigQuery<'_>,
    options: &mut SshConfigOptions,
    final_host: Option<&str>,
) -> Result<bool, String> {
    let mut wants_final_pass = false;
    for file in files {
        let mut reader = ConfigReader {
            query,
            options,
            folder: &file.folder,
            final_host,
            wants_final_pass,
        };
        reader.file(&file.path, file.is_required, 0)?;
        wants_final_pass = reader.wants_final_pass;
    }
    Ok(wants_final_pass)
}

/// Returns the name that would be connected to, in lower case.
fn host_name(query: &ConfigQuery<'_>, options: &SshConfigOptions) -> String {
    let name = options.first_argument("hostname").unwrap_or("%h");
    name.replace("%h", query.original).to_ascii_lowercase()
}

impl ConfigReader<'_> {
    fn file(&mut self, file: &Path, required: bool, depth: usize) -> Result<(), String> {
        if depth > MAX_DEPTH {
            return Err(format!(
                "{}: includes are nested more than {MAX_DEPTH} deep",
                file.display()
            ));
        }
        let text = match std::fs::read(file) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !required => {
                return Ok(());
            }
            Err(error) => return Err(format!("{}: {error}", file.display())),
        };
        let mut active = true;
        for (index, line) in text.lines().enumerate() {
            self.line(line, &mut active, depth)
                .map_err(|message| prefix_location(file, index + 1, &message))?;
        }
        Ok(())
    }

    fn line(&mut self, line: &str, active: &mut bool, depth: usize) -> Result<(), String> {
        let Some((keyword, args)) = split_line(line)? else {
            return Ok(());
        };
        match keyword.as_str() {
            "host" => {
                let host = self.final_host.unwrap_or(self.query.original);
                *active = pattern::list_matches(args.iter().map(String::as_str), host);
            }
            "match" => *active = self.matches(&args)?,
            _ if !*active => {}
            "include" => {
                for pattern in &args {
                    self.include(pattern, depth)?;
                }
            }
            _ => self.options.set(&keyword, args),
        }
        Ok(())
    }

    fn include(&mut self, pattern: &str, depth: usize) -> Result<(), String> {
        if pattern.split('/').count() > MAX_PATH_PARTS {
            return Err(format!(
                "Include has a path of more than {MAX_PATH_PARTS} parts"
            ));
        }
        let path = match pattern.strip_prefix("~/") {
            Some(rest) => self.query.home.join(rest),
            None => self.folder.join(pattern),
        };
        let found = glob::glob(&path.to_string_lossy())
            .map_err(|error| format!("Include {pattern}: {error}"))?;
        let mut files: Vec<PathBuf> = found.filter_map(Result::ok).collect();
        files.sort();
        for file in files {
            self.file(&file, false, depth + 1)?;
        }
        Ok(())
    }

    fn matches(&mut self, args: &[String]) -> Result<bool, String> {
        let mut args = args.iter().flat_map(|arg| split_assignment(arg));
        let mut result = true;
        let mut any = false;
        while let Some(criterion) = args.next() {
            any = true;
            let (negated, name) = match criterion.strip_prefix('!') {
                Some(name) => (true, name),
                None => (false, criterion),
            };
            let name = name.to_ascii_lowercase();
            if name == "all" {
                result &= !negated;
                continue;
            }
            if matches!(name.as_str(), "canonical" | "final") {
                self.wants_final_pass |= name == "final" && !negated;
                result &= self.final_host.is_some() != negated;
                continue;
            }
            let value = args
                .next()
                .ok_or_else(|| format!("Match {criterion} has no value"))?;
            result &= self.criterion(&name, value, result)? != negated;
        }
        if any {
            Ok(result)
        } else {
            Err("Match has no criterion".to_owned())
        }
    }

    fn criterion(&mut self, name: &str, value: &str, still: bool) -> Result<bool, String> {
        let user = self
            .options
            .first_argument("user")
            .unwrap_or(self.query.local_user);
        let text = match name {
            "host" => return Ok(matches_host(value, &host_name(self.query, self.options))),
            "originalhost" => return Ok(matches_host(value, self.query.original)),
            "tagged" => self.options.first_argument("tag").unwrap_or_default(),
            "user" => user,
            "localuser" => self.query.local_user,
            "exec" | "localnetwork" | "command" | "version" | "sessiontype" => {
                return Ok(self.beyond_us(name, still));
            }
            _ => return Err(format!("Match has the unknown criterion {name}")),
        };
        Ok(pattern::list_matches(value.split(','), text))
    }

    /// Only the ssh program can tell whether this matches; it has to, if everything before did.
    fn beyond_us(&mut self, name: &str, still: bool) -> bool {
        let criterion = format!("Match {name}");
        if still && !self.options.unhonoured.contains(&criterion) {
            self.options.unhonoured.push(criterion);
        }
        false
    }
}

/// `Match` compares host names without their case.
fn matches_host(patterns: &str, host: &str) -> bool {
    let patterns = patterns.to_ascii_lowercase();
    pattern::list_matches(patterns.split(','), &host.to_ascii_lowercase())
}

fn split_assignment(arg: &str) -> Vec<&str> {
    match arg.split_once('=') {
        Some((name, value))
            if !name.is_empty() && name.chars().all(|c| c.is_ascii_alphabetic() || c == '!') =>
        {
            vec![name, value]
        }
        _ => vec![arg],
    }
}

/// Puts file and line before a message that has none yet.
fn prefix_location(file: &Path, line: usize, message: &str) -> String {
    format!("{}:{line}: {message}", file.display())
}
