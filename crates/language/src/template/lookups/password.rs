//! The lookup `password`: made once, kept in a file of the controller. Options and file are those of `ansible.builtin.password`.

use super::{split_term, words};
use crate::playbook::inline_args::unquote;
use crate::template::TemplateError;
use crate::template::eval::args::{CallArgs, int_of, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::template::filters::{HashOptions, RandomSource, hash_password, random_salt};
use crate::value::Value;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Mutex;

const OPTIONS: [&str; 5] = ["length", "encrypt", "chars", "ident", "seed"];

const LONGEST: usize = 4096;

/// What a password is made of, and how it is hashed.
struct PasswordOptions {
    length: usize,
    /// In their order and with repeats, because a seed chooses by place.
    chars: Vec<char>,
    seed: Option<String>,
    encrypt: Option<String>,
    ident: Option<String>,
}

/// The characters of a constant of Python's module `string`; any other text is its own characters.
fn alphabet(name: &str) -> String {
    let all = |names: &[&str]| names.iter().map(|name| alphabet(name)).collect();
    match name {
        "ascii_lowercase" => ('a'..='z').collect(),
        "ascii_uppercase" => ('A'..='Z').collect(),
        "ascii_letters" => all(&["ascii_lowercase", "ascii_uppercase"]),
        "digits" => ('0'..='9').collect(),
        "hexdigits" => all(&["digits", "abcdefABCDEF"]),
        "octdigits" => ('0'..='7').collect(),
        "punctuation" => ('!'..='~').filter(char::is_ascii_punctuation).collect(),
        "whitespace" => " \t\n\r\x0b\x0c".to_owned(),
        "printable" => all(&["digits", "ascii_letters", "punctuation", "whitespace"]),
        other => other.to_owned(),
    }
}

/// `chars` in a term: sets with commas between; `,,` is a comma.
fn split_chars(spec: &str) -> Value {
    let comma = spec.contains(",,").then_some(",");
    let sets = comma.into_iter().chain(spec.split(','));
    Value::list(sets.map(Value::from).collect())
}

/// The path of a term and its options. Options in the term replace all that are given by name, as in Ansible.
fn parse_term(term: &str, named: &CallArgs) -> EvalResult<(String, CallArgs)> {
    let Some((first, rest)) = term.split_once(' ') else {
        return Ok((term.to_owned(), named.clone()));
    };
    let line = split_term(rest)?;
    let path = line
        .free
        .map_or_else(|| first.to_owned(), |more| format!("{first} {more}"));
    if !term.starts_with(&path) {
        return Err(TemplateError::new(
            "Unrecognized value after key=value parameters given to password lookup",
        ));
    }
    if line.options.is_empty() {
        return Ok((path, named.clone()));
    }
    let mut given = CallArgs::default();
    // The last of two with one name wins.
    for (name, value) in line.options.into_iter().rev() {
        let value = match name.as_str() {
            "chars" => split_chars(&value),
            known if OPTIONS.contains(&known) => Value::from(value),
            _ => {
                return Err(TemplateError::new(format!(
                    "Unrecognized parameter(s) given to password lookup: {name}"
                ))
                .hint(format!("Known: {}.", OPTIONS.join(", "))));
            }
        };
        given.named.push((name.into(), value));
    }
    Ok((path, given))
}

impl PasswordOptions {
    fn new(mut given: CallArgs) -> EvalResult<Self> {
        let [length, encrypt, chars, ident, seed] =
            OPTIONS.map(|name| given.take(name).filter(|value| *value != Value::None));
        let length = length.map_or(Ok(20), |length| int_of("length", &length))?;
        let sets: Vec<String> = match chars {
            None => vec![
                alphabet("ascii_letters"),
                alphabet("digits"),
                ".,:-_".into(),
            ],
            Some(Value::Str(spec)) => {
                let sets = spec.text.split(',');
                sets.map(|set| alphabet(unquote(set.trim()))).collect()
            }
            Some(sets) => {
                let sets = sets.iterate()?;
                sets.iter().map(|set| alphabet(&set.to_text())).collect()
            }
        };
        let text = |value: Option<Value>| value.as_ref().map(text_of).transpose();
        let is_set = |value: &Value| value.truthy() || value.is_undefined();
        Ok(Self {
            length: usize::try_from(length)
                .ok()
                .filter(|length| *length <= LONGEST)
                .ok_or_else(|| TemplateError::new(format!("length can't be {length}")))?,
            chars: sets.concat().replace(['"', '\''], "").chars().collect(),
            seed: text(seed)?,
            encrypt: text(encrypt.filter(is_set))?,
            ident: text(ident.filter(is_set))?,
        })
    }

    fn make_password(&self) -> EvalResult<String> {
        if self.chars.is_empty() {
            return Err(TemplateError::new("there are no characters to choose from"));
        }
        let mut source = RandomSource::new(self.seed.as_deref().map(Value::from))?;
        let choose = |_| self.chars[source.index(self.chars.len())];
        Ok((0..self.length).map(choose).collect())
    }

    /// What a file holds, with what is missing in it; and whether the file must be written.
    fn complete(&self, stored: Option<StoredPassword>) -> EvalResult<(StoredPassword, bool)> {
        let mut changed = stored.is_none();
        let mut stored = match stored {
            Some(stored) => stored,
            None => StoredPassword {
                password: self.make_password()?,
                ..StoredPassword::default()
            },
        };
        if let (Some(given), Some(old)) = (&self.ident, &stored.ident)
            && given != old
        {
            return Err(TemplateError::new(format!(
                "The ident parameter provided ({given}) does not match the stored one ({old})."
            )));
        }
        stored.ident = stored.ident.or_else(|| self.ident.clone());
        let Some(kind) = self.encrypt.as_deref() else {
            return Ok((stored, changed));
        };
        if stored.salt.is_none() {
            changed = true;
            stored.salt = Some(random_salt(match kind {
                "bcrypt" | "ldap_bcrypt" => 22,
                "sha256_crypt" | "sha512_crypt" => 16,
                _ => 8,
            }));
        }
        if stored.ident.is_none() && kind == "bcrypt" {
            changed = true;
            stored.ident = Some("2b".to_owned());
        }
        Ok((stored, changed))
    }
}

/// `PASSWORD salt=SALT ident=IDENT`. The salt is kept so that the hash stays the same.
#[derive(Default)]
struct StoredPassword {
    password: String,
    salt: Option<String>,
    ident: Option<String>,
}

impl StoredPassword {
    /// None when there is no file or nothing in it.
    fn read(path: &Path) -> io::Result<Option<Self>> {
        let text = match std::fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let line = text.trim_ascii_end();
        let (password, rest) = line.rsplit_once(" salt=").unwrap_or((line, ""));
        let (salt, ident) = rest.rsplit_once(" ident=").unwrap_or((rest, ""));
        let present = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok((!line.is_empty()).then(|| Self {
            password: password.to_owned(),
            salt: present(salt),
            ident: present(ident),
        }))
    }

    /// Beside the file and moved there, so that there is never half a password.
    fn write(&self, path: &Path) -> io::Result<()> {
        let password = &self.password;
        let line = match (&self.salt, &self.ident) {
            (None, _) => format!("{password}\n"),
            (Some(salt), None) => format!("{password} salt={salt}\n"),
            (Some(salt), Some(ident)) => format!("{password} salt={salt} ident={ident}\n"),
        };
        let beside = path.with_file_name(format!(".password.{:016x}", rand::random::<u64>()));
        let mut file = std::fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&beside)?;
        file.write_all(line.as_bytes())
            .and_then(|()| file.sync_all())
            .and_then(|()| std::fs::rename(&beside, path))
            .inspect_err(|_| drop(std::fs::remove_file(&beside)))
    }
}

/// All hosts of this run, and other runs at the same time, must get the same password and salt.
fn read_or_create_password(options: &PasswordOptions, path: &Path) -> EvalResult<StoredPassword> {
    static WRITER: Mutex<()> = Mutex::new(());
    let failed = |error: io::Error| TemplateError::new(format!("{}: {error}", path.display()));
    let load = || options.complete(StoredPassword::read(path).map_err(failed)?);
    if let (stored, false) = load()? {
        return Ok(stored);
    }
    let dir = path.parent().unwrap_or(Path::new("/"));
    let mut builder = std::fs::DirBuilder::new();
    let made = builder.recursive(true).mode(0o700).create(dir);
    let dir = made
        .and_then(|()| std::fs::File::open(dir))
        .map_err(failed)?;
    let _writer = WRITER.lock();
    // NFS can't lock a directory. The mutex still holds there.
    drop(dir.lock());
    let (stored, changed) = load()?;
    if changed {
        let written = stored.write(path).and_then(|()| dir.sync_all());
        written.map_err(failed)?;
    }
    Ok(stored)
}

pub(super) fn password(
    interp: &mut TemplateInterpreter,
    args: &mut CallArgs,
) -> EvalResult<Vec<Value>> {
    let mut found = Vec::new();
    for term in words(args)? {
        let (path, given) = parse_term(&term, args)?;
        let options = PasswordOptions::new(given)?;
        let settings = interp.templar.settings();
        let path = settings
            .playbook_dir
            .join(settings.expand_home(unquote(&path)));
        // A link stays a link: the file that it names is replaced.
        let path = crate::path::real(&path);
        let stored = if path == Path::new("/dev/null") {
            interp.trail.changing = true;
            options.complete(None)?.0
        } else {
            read_or_create_password(&options, &path)?
        };
        found.push(Value::untrusted(match &options.encrypt {
            None => stored.password,
            Some(kind) => {
                let settings = HashOptions {
                    salt: stored.salt,
                    ident: stored.ident,
                    ..HashOptions::default()
                };
                hash_password(kind, stored.password.as_bytes(), settings)?
            }
        }));
    }
    Ok(found)
}
