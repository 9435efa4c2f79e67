//! An interpreter for an operator's commands, including the commands that error messages suggest.
use super::super::{
    host::SimHost,
    member::Members,
    procedure::Setup,
    server::{self, files},
};
use detcd_driver::startup::{Flags, OpenFile, OpenMode, import, restored, wal_dir};
use detcd_runtime_sim::file_system::MemoryFileSystem;
use detcd_testkit::property::same;
use std::{io, path::Path};

pub struct Shell<'a> {
    pub setup: &'a Setup,
    pub members: &'a mut Members,
    pub system: MemoryFileSystem,
    /// The starts that have served a client's write.
    pub served: i64,
    /// A file that another process has locked.
    pub locked: Option<Box<dyn OpenFile>>,
}

/// The inner error is a program's refusal. The outer error is a violation.
pub type Exit = Result<Result<(), String>, String>;

impl Shell<'_> {
    /// Runs commands that are joined by `&&` and must succeed.
    pub fn script(&mut self, script: &str) -> Result<(), String> {
        script
            .split_terminator(" && ")
            .try_for_each(|command| self.run(command)?.map_err(|why| format!("`{command}`: {why}")))
    }

    pub fn run(&mut self, command: &str) -> Exit {
        let (words, system) = (words(command), self.system.clone());
        let (words, fs) = (Vec::from_iter(words.iter().map(String::as_str)), files(&system));
        Ok(match words[..] {
            ["etcd", dir] => self.start(server::flags(dir, None))?,
            ["etcd", dir, "--wal-dir", wal] => self.start(server::flags(dir, Some(wal)))?,
            ["old-etcd", dir] => server::lock(&system, dir.as_ref())
                .and_then(|_| self.members.run(&system, dir.as_ref(), false).map(drop)),
            ["forget"] => {
                self.served = 0;
                Ok(())
            }
            ["restore", dir, wal] => restored::check_target_dirs(fs, dir.as_ref(), wal.as_ref())
                .and_then(|()| restored::write(fs, self.setup.restored(), dir.as_ref(), wal.as_ref())),
            ["etcdutl", "import", "--from-data-dir", from, "--data-dir", to] => {
                let mut warning = Ok(());
                let wal = wal_dir::resolve_for_reading(fs, from.as_ref(), |why| warning = Err(why));
                warning.and_then(|()| {
                    import::read(fs, &Path::new(from).join("member/snap"), &wal)?.write_to(fs, to.as_ref())
                })
            }
            ["mkdir", "-p", dir] => fs.create_dir_all(dir.as_ref()),
            ["rm", "-f", path] => fs.remove_file(path.as_ref()),
            ["rm", "-r", path] => fs.remove_all(path.as_ref()),
            _ => self.utility(&words).map_err(|error| error.to_string()),
        })
    }

    pub fn start(&mut self, flags: Flags) -> Exit {
        let (system, fs) = (&self.system, files(&self.system));
        let admitted = match server::admit(system, fs, &SimHost::default(), flags) {
            Ok(admitted) => admitted,
            Err(why) => return Ok(Err(why)),
        };
        system.reliably(|| {
            let (found, writes) = self.members.run(system, flags.data_dir, admitted.forcing.is_due)?;
            self.setup.judge(&found, writes, self.served)?;
            self.served += 1;
            let wal = flags.data_dir.join("member/wal");
            same("the WAL", fs.canonicalize(&wal).ok(), fs.canonicalize(flags.wal_dir.unwrap_or(&wal)).ok())?;
            Ok(Ok(()))
        })
    }

    fn utility(&mut self, words: &[&str]) -> io::Result<()> {
        let fs = files(&self.system);
        match *words {
            ["cp", "-a", from, to] => self.system.copy(from.as_ref(), to.as_ref(), false),
            ["snapshot", from, to] => self.system.copy(from.as_ref(), to.as_ref(), true),
            ["ln", "-s", target, link] => fs.symlink(target.as_ref(), link.as_ref()),
            ["mount", dir] => self.system.mount(dir.as_ref()),
            ["truncate", "-s", "0", path] => fs.open(path.as_ref(), OpenMode::Truncate).map(drop),
            ["echo", text, ">", path] => fs.open(path.as_ref(), OpenMode::Truncate)?.append(text.as_bytes()),
            ["flock", path] => self.locked.insert(fs.open(path.as_ref(), OpenMode::Read)?).try_lock(),
            ["mv", from, to] => {
                let Some((dir, suffix)) = from.split_once('*') else { return self.relocate(from, to) };
                let mut names = fs.list(dir.as_ref())?.into_iter().filter(|name| name.ends_with(suffix));
                names.try_for_each(|name| self.relocate(&format!("{dir}{name}"), &format!("{to}/{name}")))
            }
            _ => Err(io::Error::other("no such command")),
        }
    }

    fn relocate(&self, from: &str, to: &str) -> io::Result<()> {
        let (fs, from, to) = (files(&self.system), Path::new(from), Path::new(to));
        match fs.rename(from, to) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                self.system.copy(from, to, false).and_then(|()| fs.remove_all(from).map_err(io::Error::other))
            }
            renamed => renamed,
        }
    }
}

/// Splits a command by the POSIX rules for single quotes and backslashes.
pub fn words(command: &str) -> Vec<String> {
    let (mut words, mut word, mut letters) = (Vec::new(), String::new(), command.chars());
    while let Some(letter) = letters.next() {
        match letter {
            ' ' => words.push(std::mem::take(&mut word)),
            '\\' => word.extend(letters.next()),
            '\'' => word.extend(letters.by_ref().take_while(|letter| *letter != '\'')),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words
}
