//! Separates programs from their symbols. Debuggers find the file of the symbols by the program's build ID below
//! /usr/lib/debug, or by its name beside the program. So do the backtraces and profiles of the programs themselves.

use std::path::Path;
use std::process::Command;

use object::Object;

use super::read;
use crate::Failure;
use crate::bench::Folder;

pub struct Program {
    pub code: Vec<u8>,
    /// `None` if the program has no symbols.
    pub symbols: Option<Symbols>,
}

pub struct Symbols {
    pub build_id: String,
    pub file: Vec<u8>,
}

pub struct Splitter {
    objcopy: String,
    scratch: Folder,
}

impl Splitter {
    /// `scratch` is a folder for intermediate files, which is emptied.
    pub fn new(target: &str, scratch: &Path) -> Result<Splitter, Failure> {
        let arch = target.split('-').next().unwrap_or_default();
        let own = if arch == std::env::consts::ARCH { String::new() } else { format!("{arch}-linux-gnu-") };
        let objcopy = std::env::var("OBJCOPY").unwrap_or_else(|_| format!("{own}objcopy"));
        Ok(Splitter { objcopy, scratch: Folder::create(scratch.to_owned()).map_err(Failure::new)? })
    }

    pub fn split(&self, path: &Path) -> Result<Program, Failure> {
        let code = read(path)?;
        let Some(build_id) = build_id_with_symbols(&code) else { return Ok(Program { code, symbols: None }) };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let [program, symbols] =
            [name.to_string(), format!("{name}.debug")].map(|name| self.scratch.0.join(name));
        self.objcopy(&["--only-keep-debug", "--compress-debug-sections=zlib"], path, &symbols)?;
        let link = format!("--add-gnu-debuglink={}", symbols.display());
        // The profiles of a server name functions, also in a container that nothing can be added to.
        let strip = if name == "etcd" { "--strip-debug" } else { "--strip-all" };
        self.objcopy(&[strip, &link], path, &program)?;
        Ok(Program { code: read(&program)?, symbols: Some(Symbols { build_id, file: read(&symbols)? }) })
    }

    fn objcopy(&self, args: &[&str], from: &Path, to: &Path) -> Result<(), Failure> {
        let output = Command::new(&self.objcopy).args(args).args([from, to]).output();
        let output = output.map_err(|error| {
            Failure::new(format!("{}: {error}; it comes with binutils, or name one in OBJCOPY", self.objcopy))
        })?;
        if output.status.success() {
            return Ok(());
        }
        Err(Failure::new(format!("{}: {}", self.objcopy, String::from_utf8_lossy(&output.stderr).trim())))
    }
}

/// The build ID in hexadecimal, if the file is a program with symbols.
fn build_id_with_symbols(program: &[u8]) -> Option<String> {
    let program = object::File::parse(program).ok()?;
    program.symbol_table()?;
    let id = program.build_id().ok()??;
    Some(id.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "
#[inline(never)]
fn well_named() -> String {
    std::backtrace::Backtrace::force_capture().to_string()
}
fn main() {
    print!(\"{}\", well_named());
}
";

    #[test]
    fn a_stripped_program_finds_its_symbols_beside_it() {
        let folder = std::env::temp_dir().join(format!("detcd-symbols-{}", std::process::id()));
        let folder = Folder::create(folder).unwrap();
        let [source, built, stripped] = ["own.rs", "own", "stripped"].map(|name| folder.0.join(name));
        std::fs::write(&source, SOURCE).unwrap();
        let mut rustc = Command::new("rustc");
        rustc.args(["-g", "-Clink-arg=-Wl,--build-id=sha1", "-o"]).args([&built, &source]);
        assert!(rustc.status().unwrap().success());

        let target = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
        let program = Splitter::new(&target, &folder.0.join("scratch")).unwrap().split(&built).unwrap();
        let symbols = program.symbols.unwrap();
        assert_eq!(symbols.build_id.len(), 40);
        assert!(build_id_with_symbols(&program.code).is_none());

        std::fs::copy(&built, &stripped).unwrap();
        std::fs::write(&stripped, &program.code).unwrap();
        let stack = || String::from_utf8(Command::new(&stripped).output().unwrap().stdout).unwrap();
        let without = stack();
        assert!(!without.contains("well_named"), "{without}");
        std::fs::write(folder.0.join("own.debug"), &symbols.file).unwrap();
        let with = stack();
        assert!(with.contains("own::well_named") && with.contains("own.rs:4"), "{with}");
    }
}
