//! The tools of each language, and the commands that build and run its programs below target/clients.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::ValueEnum;

use super::{PREPARE_MAX, process};
use crate::Failure;
use crate::cargo::cargo_command;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Language {
    Go,
    Python,
    Node,
    Rust,
    Java,
}

/// A built client program.
pub struct Program {
    pub client: &'static str,
    pub command: Command,
}

impl Language {
    pub const ALL: &'static [Language] =
        &[Language::Go, Language::Python, Language::Node, Language::Rust, Language::Java];

    /// The name of the language and of its folder in tests/clients.
    pub fn name(self) -> &'static str {
        match self {
            Language::Go => "go",
            Language::Python => "python",
            Language::Node => "node",
            Language::Rust => "rust",
            Language::Java => "java",
        }
    }

    /// Returns a required tool that is not installed.
    pub fn missing_tool(self) -> Option<&'static str> {
        let needs: &[(&str, &[&str])] = match self {
            Language::Go => &[("go", &["go", "version"])],
            Language::Python => &[("python3 with pip", &["python3", "-m", "pip", "--version"])],
            Language::Node => &[("node", &["node", "--version"]), ("npm", &["npm", "--version"])],
            Language::Rust => &[],
            Language::Java => &[("JDK", &["javac", "-version"]), ("mvn", &["mvn", "--version"])],
        };
        needs.iter().find(|(_, command)| !answers(command)).map(|(tool, _)| *tool)
    }

    /// Builds the program `file`, a folder for Go, with the packages of the clients in `source`, and writes only below `output`.
    pub fn build(self, file: &Path, source: &Path, output: &Path) -> Result<Command, Failure> {
        let log = output.join("build.log");
        let binary = |folder: &Path| folder.join(file.file_stem().unwrap_or_default());
        match self {
            Language::Go => {
                // A folder outside the module is no package, but its files can be named.
                let files = std::fs::read_dir(file)?.map(|entry| Ok(entry?.path()));
                go_program(
                    source,
                    &files.collect::<Result<Vec<_>, Failure>>()?,
                    output.join("patterns"),
                    &log,
                )
            }
            Language::Python => Ok(python_program(file, &python_packages(source, output, &log)?)),
            Language::Rust => {
                // Cargo.toml lists the file as another binary.
                rust(source, output, &log)?;
                Ok(Command::new(binary(&output.join("debug"))))
            }
            Language::Node | Language::Java => {
                Err(Failure::new(format!("a single file for {} cannot be built", self.name())))
            }
        }
    }

    /// Fetches and builds the programs in `source`, and writes only below `output`.
    pub fn prepare(self, source: &Path, output: &Path) -> Result<Vec<Program>, Failure> {
        let log = output.join("build.log");
        match self {
            Language::Go => go(source, output, &log),
            Language::Python => python(source, output, &log),
            Language::Node => node(source, output, &log),
            Language::Rust => rust(source, output, &log),
            Language::Java => java(source, output, &log),
        }
    }
}

fn answers(command: &[&str]) -> bool {
    let Some((program, args)) = command.split_first() else { return false };
    let quiet = Command::new(program).args(args).stdout(Stdio::null()).stderr(Stdio::null()).status();
    quiet.is_ok_and(|status| status.success())
}

fn go(source: &Path, output: &Path, log: &Path) -> Result<Vec<Program>, Failure> {
    // Each version of the client needs its own Go module.
    let programs = [("go", "."), ("go-3.5.0", "v3.5.0"), ("go-3.4", "v3.4")];
    let build = |(client, folder)| {
        let command = go_program(&source.join(folder), &[".".into()], output.join(client), log)?;
        Ok(Program { client, command })
    };
    programs.into_iter().map(build).collect()
}

/// Builds `package`, a folder or files, with the modules of the folder `module`.
fn go_program(module: &Path, package: &[PathBuf], binary: PathBuf, log: &Path) -> Result<Command, Failure> {
    // CI builds them beside its other steps.
    let mut build = Command::new("nice");
    build.args(["-n", "19", "go"]);
    // Most of the time is compilation, which is faster without optimisation.
    build.current_dir(module).args(["build", "-mod=readonly", "-gcflags=all=-N -l", "-o"]);
    build.arg(&binary).args(package);
    process::step(&mut build, log, PREPARE_MAX)?;
    Ok(Command::new(binary))
}

fn python(source: &Path, output: &Path, log: &Path) -> Result<Vec<Program>, Failure> {
    let packages = python_packages(source, output, log)?;
    let program = |client, file| Program { client, command: python_program(&source.join(file), &packages) };
    Ok(vec![
        program("python-etcd3", "etcd3_client.py"),
        program("python-etcd3gw", "etcd3gw_client.py"),
        program("python-targets", "targets_client.py"),
    ])
}

/// Installs the packages of the clients, and returns their folder.
fn python_packages(source: &Path, output: &Path, log: &Path) -> Result<PathBuf, Failure> {
    let packages = output.join("packages");
    once(source, "requirements.txt", output, &packages, || {
        let mut install = Command::new("python3");
        install
            .args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps", "--target"])
            .arg(&packages)
            .arg("--requirement")
            .arg(source.join("requirements.txt"));
        process::step(&mut install, log, PREPARE_MAX)
    })?;
    Ok(packages)
}

fn python_program(file: &Path, packages: &Path) -> Command {
    let mut command = Command::new("python3");
    // -B: writes no bytecode next to the sources.
    command.arg("-B").arg(file).env("PYTHONPATH", packages);
    command
}

fn node(source: &Path, output: &Path, log: &Path) -> Result<Vec<Program>, Failure> {
    // Node searches for packages next to the program, so the program is copied there.
    let mut sources: Vec<PathBuf> =
        std::fs::read_dir(source)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
    sources.sort();
    for path in sources.iter().filter(|path| path.is_file()) {
        std::fs::copy(path, output.join(path.file_name().expect("an entry of a folder has a name")))?;
    }
    once(source, "package-lock.json", output, &output.join("node_modules"), || {
        let mut install = Command::new("npm");
        install.current_dir(output).args(["ci", "--no-audit", "--no-fund", "--ignore-scripts"]);
        process::step(&mut install, log, PREPARE_MAX)
    })?;
    let mut command = Command::new("node");
    command.arg(output.join("client.js"));
    Ok(vec![Program { client: "node", command }])
}

fn rust(source: &Path, output: &Path, log: &Path) -> Result<Vec<Program>, Failure> {
    let build = |package: &str| {
        let mut build = cargo_command(source);
        build.args(["build", "--locked", "--package", package, "--target-dir"]).arg(output);
        build
    };
    process::step(&mut build("protoc"), log, PREPARE_MAX)?;
    let protoc = Command::new(output.join("debug/protoc")).output()?;
    let path = String::from_utf8_lossy(&protoc.stdout).into_owned();
    process::step(build("rust-client").env("PROTOC", path.trim()), log, PREPARE_MAX)?;
    Ok(vec![Program { client: "rust", command: Command::new(output.join("debug/rust-client")) }])
}

fn java(source: &Path, output: &Path, log: &Path) -> Result<Vec<Program>, Failure> {
    let mut build = Command::new("mvn");
    build.args(["--batch-mode", "--quiet", "--file"]).arg(source.join("pom.xml"));
    build.arg(format!("-Dmade={}", output.display())).arg("compile");
    process::step(&mut build, log, PREPARE_MAX)?;
    let mut command = Command::new("java");
    command.arg("-cp").arg(format!("{0}/classes:{0}/libraries/*", output.display())).arg("clients.Main");
    Ok(vec![Program { client: "java", command }])
}

/// Installs into `folder` unless it was installed from the same `list` of packages.
fn once(
    source: &Path,
    list: &str,
    output: &Path,
    folder: &Path,
    install: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let wanted = std::fs::read(source.join(list))?;
    let mut name = OsString::from("installed-");
    name.push(list);
    let mark = output.join(name);
    if std::fs::read(&mark).is_ok_and(|installed| installed == wanted) {
        return Ok(());
    }
    if folder.exists() {
        std::fs::remove_dir_all(folder)?;
    }
    install()?;
    Ok(std::fs::write(mark, wanted)?)
}
