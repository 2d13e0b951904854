//! What cargo can't do alone: the static agent, and proxies for measuring.

mod delay;
mod elf;
mod pack;

use std::env;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

const USAGE: &str = "usage: cargo xtask VERB

  agent [--target TRIPLE]   build the static program that runs on hosts, check it, and put it where kopsrun finds it
                            (x86_64-unknown-linux-gnu unless said; for others add the target first, for example
                            `rustup target add aarch64-unknown-linux-musl`, and a linker for it)
  delay MS FROM=TO...       TCP proxies that add MS milliseconds of round-trip time and count round trips, for
                            benches/compare
";

const DEFAULT_TARGET: &str = "x86_64-unknown-linux-gnu";

/// Calls of glibc's name service, which crash in a static program on hosts with other modules than glibc's own.
const FORBIDDEN: &[&str] = &[
    "__nss_",
    "getpw",
    "getgrnam",
    "getgrgid",
    "getgrouplist",
    "getaddrinfo",
    "gethostby",
];

/// `fork` itself takes a lock of the name service through these; they load nothing.
const HARMLESS: &[&str] = &[
    "__nss_database_fork_prepare_parent",
    "__nss_database_fork_subprocess",
];

type Result<T> = std::result::Result<T, String>;

fn main() -> ExitCode {
    let words: Vec<String> = env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let result = match words[..] {
        ["agent"] => agent(DEFAULT_TARGET).map(drop),
        ["agent", "--target", target] => agent(target).map(drop),
        ["delay", round_trip, ref pairs @ ..] => delay::run(round_trip, pairs),
        _ => Err(USAGE.to_owned()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            report(&format!("xtask: {message}"));
            ExitCode::FAILURE
        }
    }
}

#[expect(clippy::print_stderr, reason = "a tool for people who build kopsrun")]
fn report(text: &str) {
    eprintln!("{text}");
}

/// Builds and checks the agent; where it is then.
fn agent(target: &str) -> Result<PathBuf> {
    let arch = target.split('-').next().unwrap_or(target);
    let folder = target_dir().join("agent");
    let built = folder.join(target).join("agent/kopsrun-agent");
    // Tests ask for it several at a time, and the program changes under this name while it is made.
    let _turn = lock_build(&folder)?;
    // The names of functions are only in the unstripped program.
    compile(&AGENT, target, &folder, "none")?;
    check(&built)?;
    let built = if is_native_target(target) {
        // To cargo, another setting of `strip` is another build of everything.
        let stripped = built.with_extension("stripped");
        run(Command::new("strip").arg("-o").arg(&stripped).arg(&built))?;
        stripped
    } else {
        compile(&AGENT, target, &folder, "symbols")?;
        built
    };
    compile(&FIRST, target, &folder, "symbols")?;
    check_starts(&built, target)?;
    let program = folder.join(format!("kopsrun-agent-{arch}"));
    install(&built, &program)?;
    let packed = pack_agent(
        &program,
        &built.with_file_name("kopsrun-agent-loader"),
        target,
    )?;
    for profile in ["debug", "release"] {
        let beside = target_dir().join(profile);
        if beside.is_dir() {
            install(&packed, &beside.join(format!("kopsrun-agent-{arch}")))?;
        }
    }
    let size = fs::metadata(&program)
        .map_err(|error| error.to_string())?
        .len();
    report(&format!(
        "{}: {size} bytes, static, no name service",
        program.display()
    ));
    Ok(packed)
}

/// The agent as it travels to hosts; where it is then.
fn pack_agent(program: &Path, first: &Path, target: &str) -> Result<PathBuf> {
    let read = |path: &Path| fs::read(path).map_err(|error| format!("{}: {error}", path.display()));
    let (agent, start) = (read(program)?, read(first)?);
    let blocks =
        pack::blocks(&agent).map_err(|error| format!("the agent can't be packed: {error}"))?;
    if is_native_target(target) {
        pack::check(first, &blocks, &agent, program.parent().unwrap_or(program))?;
    }
    let sum = output(Command::new("sha256sum").arg(program))?;
    let sum = String::from_utf8_lossy(&sum);
    let sum = sum.split_whitespace().next().unwrap_or_default();
    let packed = program.with_extension("packed");
    fs::write(&packed, pack::pack(&start, &blocks, sum))
        .map_err(|error| format!("{}: {error}", packed.display()))?;
    Ok(packed)
}

/// Waits until no other process makes the program.
fn lock_build(folder: &Path) -> Result<fs::File> {
    fs::create_dir_all(folder)
        .and_then(|()| fs::File::create(folder.join("lock")))
        .and_then(|file| file.lock().map(|()| file))
        .map_err(|error| format!("{}: {error}", folder.display()))
}

/// A program for hosts: its package, its features, and what it takes to link it.
struct HostProgram {
    package: &'static str,
    features: &'static str,
    flags: fn(&str) -> Vec<String>,
}

const AGENT: HostProgram = HostProgram {
    package: "kopsrun-agent",
    features: "",
    flags,
};

const FIRST: HostProgram = HostProgram {
    package: "kopsrun-agent-loader",
    features: "program",
    flags: bare_flags,
};

/// Leaves out where this was built: the same source and compiler give the same program everywhere, so that hosts keep one for all
/// controllers.
fn nameless() -> [String; 2] {
    let cargo = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo = cargo.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let cargo = cargo.unwrap_or_default();
    let without = |path: &Path, name| format!("--remap-path-prefix={}={name}", path.display());
    [without(&cargo, "/cargo"), without(&root(), "/kopsrun")]
}

fn compile(program: &HostProgram, target: &str, folder: &Path, strip: &str) -> Result<()> {
    let mut flags = (program.flags)(target);
    flags.extend(nameless());
    run(Command::new(cargo())
        .current_dir(root())
        .args(["build", "--quiet", "--profile", "agent"])
        .args(["--package", program.package])
        .args(["--features", program.features])
        .args(["--target", target])
        .arg("--target-dir")
        .arg(folder)
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"))
        .env("CARGO_PROFILE_AGENT_STRIP", strip)
        .env_remove("RUSTFLAGS"))
}

/// Static, at a fixed address (a program that relocates itself writes to eighty pages before it begins), and for the linker
/// that rustc brings a fifth smaller: equal functions once, and no tables for unwinding, which a program that aborts on
/// panics never reads.
fn flags(target: &str) -> Vec<String> {
    let mut flags = vec![
        "-Ctarget-feature=+crt-static".to_owned(),
        "-Crelocation-model=static".to_owned(),
    ];
    if target == DEFAULT_TARGET {
        let script = root().join("crates/agent/no-unwind-tables.ld");
        flags.push("-Clink-arg=-Wl,--icf=all,--no-eh-frame-hdr".to_owned());
        flags.push(format!("-Clink-arg=-Wl,-T,{}", script.display()));
    }
    flags
}

/// A program without any library, in one small segment.
fn bare_flags(target: &str) -> Vec<String> {
    let script = root().join("crates/agent-loader/program.ld");
    let mut flags = vec![
        "-Ctarget-feature=+crt-static".to_owned(),
        "-Crelocation-model=static".to_owned(),
        "-Clink-args=-nostartfiles -nostdlib -static".to_owned(),
        "-Clink-arg=-Wl,-n,--build-id=none,--gc-sections,--no-eh-frame-hdr".to_owned(),
        format!("-Clink-arg=-Wl,-T,{}", script.display()),
    ];
    // For musl, rustc itself adds the start files, which have a second `_start`.
    if target.ends_with("-musl") {
        flags.push("-Clink-self-contained=no".to_owned());
    }
    flags
}

/// Whether programs for this target can be started here.
fn is_native_target(target: &str) -> bool {
    target == DEFAULT_TARGET && env::consts::ARCH == "x86_64"
}

/// Refuses a program that doesn't start, where it can be started at all.
fn check_starts(program: &Path, target: &str) -> Result<()> {
    if !is_native_target(target) {
        return Ok(());
    }
    let output = Command::new(program).arg("--version").output();
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!(
            "the agent ends with {} when it starts",
            output.status
        )),
        Err(error) => Err(format!("the agent can't be started: {error}")),
    }
}

/// Refuses a program that needs a loader or calls the name service.
fn check(program: &Path) -> Result<()> {
    let bytes = fs::read(program).map_err(|error| format!("{}: {error}", program.display()))?;
    let elf = elf::ElfFile::parse(&bytes)
        .ok_or_else(|| format!("{} is not a 64-bit ELF program", program.display()))?;
    if elf.needs_loader() {
        return Err(format!(
            "{} is not static: it names a loader",
            program.display()
        ));
    }
    let symbols = elf.symbols();
    if !symbols.iter().any(|symbol| symbol == "main") {
        return Err(format!(
            "{} has no table of symbols, so it can't be checked",
            program.display()
        ));
    }
    let found: Vec<&String> = symbols
        .iter()
        .filter(|symbol| !HARMLESS.contains(&symbol.as_str()))
        .filter(|symbol| FORBIDDEN.iter().any(|forbidden| symbol.contains(forbidden)))
        .collect();
    if found.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the agent calls glibc's name service ({found:?}), which crashes in static programs: use host::users, and \
         SocketAddr instead of host names"
    ))
}

/// Copies a program so that one that runs is never half written.
fn install(from: &Path, to: &Path) -> Result<()> {
    let temporary = to.with_extension(format!("new-{}", std::process::id()));
    fs::copy(from, &temporary)
        .and_then(|_| fs::rename(&temporary, to))
        .map_err(|error| format!("cannot put {} to {}: {error}", from.display(), to.display()))
}

/// What a program prints.
fn output(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.stderr(Stdio::inherit()).output();
    let name = command.get_program().display();
    match output {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(format!("{name} ended with {}", output.status)),
        Err(error) => Err(format!("cannot start {name}: {error}")),
    }
}

fn run(command: &mut Command) -> Result<()> {
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!(
            "{} ended with {status}",
            command.get_program().display()
        )),
        Err(error) => Err(format!(
            "cannot start {}: {error}",
            command.get_program().display()
        )),
    }
}

fn cargo() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

fn target_dir() -> PathBuf {
    root().join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().unwrap_or(here).to_path_buf()
}
