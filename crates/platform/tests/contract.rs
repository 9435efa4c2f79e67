//! One suite for both implementations.
use detcd_platform::Signal;
use detcd_test_cluster::{TempDir, skip};
use rustix::process::{Resource, getrlimit};
use std::{
    env,
    ffi::CString,
    fs::{self, File},
    io::{BufRead as _, BufReader, ErrorKind, IoSlice, Read as _},
    net::{TcpListener, TcpStream},
    os::fd::AsFd as _,
    process::{self, Command, Stdio},
    thread,
    time::{Duration, UNIX_EPOCH},
};

/// A command that runs the calling test again, after a shell prelude. `None` inside that second run.
fn subprocess(prelude: &str) -> Option<Command> {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(format!(r#"{prelude}; exec "$0" "$@""#)).arg(env::current_exe().expect("it runs"));
    command
        .args(["--exact", "--nocapture", thread::current().name().expect("tests have names")])
        .env("IS_SUBPROCESS", "1");
    env::var_os("IS_SUBPROCESS").is_none().then_some(command)
}

fn assert_passes(mut command: Command) {
    let output = command.output().expect("the shell starts");
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}

fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let client = listener.local_addr().and_then(TcpStream::connect).expect("it listens");
    (client, listener.accept().expect("a client waits").0)
}

#[test]
fn an_ignored_sighup_is_inherited() {
    match subprocess("trap '' HUP") {
        Some(command) => assert_passes(command),
        None => assert!(detcd_platform::ignores_sighup()),
    }
}

#[test]
fn only_existing_interfaces_have_an_index() {
    assert_eq!(["lo", "lo0"].into_iter().find_map(detcd_platform::interface_index), Some(1));
    assert_eq!(["absent", "l\0o", ""].map(detcd_platform::interface_index), [None; 3]);
}

macro_rules! suite {
    ($platform:ident) => {
        mod $platform {
            use super::*;
            use detcd_platform::$platform::*;

            #[test]
            fn a_replaced_file_has_another_id() {
                let dir = TempDir::new("file-id");
                let path = dir.path().join("a");
                let (file, name) = (File::create(&path).unwrap(), CString::new(path.to_str().unwrap()).unwrap());
                assert_eq!(file_id(&file).unwrap(), file_id_at(&name).unwrap());
                fs::remove_file(&path).unwrap();
                assert_eq!(file_id_at(&name).unwrap_err().kind(), ErrorKind::NotFound);
                File::create(&path).unwrap();
                assert_ne!(file_id(&file).unwrap(), file_id_at(&name).unwrap());
            }

            #[test]
            fn an_allocation_changes_neither_size_nor_content() {
                let dir = TempDir::new("allocate");
                let path = dir.path().join("a");
                fs::write(&path, "record").unwrap();
                allocate_beyond_end(&File::options().write(true).open(&path).unwrap(), 1 << 20);
                assert_eq!(fs::read(&path).unwrap(), b"record");
            }

            #[test]
            fn a_lock_is_never_granted_twice() {
                let dir = TempDir::new("lock");
                let files = [(); 2].map(|()| File::create(dir.path().join("a")).unwrap());
                let results = files.each_ref().map(|file| try_ofd_lock(file).map_err(|error| error.kind()));
                let allowed = [[Ok(()), Err(ErrorKind::WouldBlock)], [Err(ErrorKind::Unsupported); 2]];
                assert!(allowed.contains(&results), "{results:?}");
            }

            #[test]
            fn the_process_has_a_start_cpu_time_and_descriptors() {
                let started = start_time_seconds();
                assert!((UNIX_EPOCH.elapsed().unwrap().as_secs_f64() - started).abs() < 3600.0);
                let _files = [(); 50].map(|()| File::open("/dev/null").unwrap());
                assert!(process_stats().open_files.unwrap() > 50);
                assert!((0..1_000_000).any(|_| process_stats().cpu_seconds.unwrap() > 0.0));
                let before = thread_cpu_time();
                assert!((0..1_000_000).any(|_| thread_cpu_time() > before));
            }

            #[test]
            fn the_default_limit_of_macos_is_raised() {
                if let Some(command) = subprocess("ulimit -Sn 256; ulimit -Hn 1000") {
                    return assert_passes(command);
                }
                raise_open_files_limit().unwrap();
                assert_eq!(getrlimit(Resource::Nofile).current, Some(999));
            }

            #[test]
            fn a_child_is_signalled_when_its_parent_is_killed() {
                let Some(mut parent) = subprocess(":") else {
                    let mut child = Command::new("/bin/sh");
                    let script = "trap 'echo signalled; exit' TERM; sleep .5; echo ready; for i in $(seq 600); do sleep .1; done";
                    signal_on_parent_death(child.args(["-c", script]), Signal::TERM);
                    panic!("the child exited before its parent: {:?}", child.status());
                };
                let mut parent = parent.stdout(Stdio::piped()).spawn().unwrap();
                let mut lines = BufReader::new(parent.stdout.take().unwrap()).lines().map(Result::unwrap);
                assert!(lines.any(|line| line.ends_with("ready")));
                assert_eq!(parent.try_wait().unwrap(), None);
                parent.kill().unwrap();
                parent.wait().unwrap();
                assert_eq!(Vec::from_iter(lines), ["signalled"]);
            }

            #[test]
            fn parts_arrive_in_order() {
                let (client, mut server) = connection();
                set_tcp_user_timeout(client.as_fd(), Duration::MAX).unwrap();
                assert_eq!(send_more(client.as_fd(), &[IoSlice::new(b"ab"), IoSlice::new(b"c")]).unwrap(), 3);
                client.set_nodelay(true).unwrap();
                let mut received = [0; 3];
                server.read_exact(&mut received).unwrap();
                assert_eq!(&received, b"abc");
            }

            #[test]
            fn a_connection_leads_to_the_process_that_dialled() {
                let is_missing = |tool| Command::new(tool).arg("-v").output().is_err();
                if stringify!($platform) == "portable" && ["lsof", "ps"].into_iter().any(is_missing) {
                    return skip("lsof or ps is not installed").unwrap();
                }
                // Other tests fork, and their children would hold copies of the socket.
                if let Some(command) = subprocess(":") {
                    return assert_passes(command);
                }
                let (client, server) = connection();
                let mut cat = Command::new("cat").arg("-").stdin(std::os::fd::OwnedFd::from(client)).spawn().unwrap();
                let socket = LocalSocket::find(server.peer_addr().unwrap(), server.local_addr().unwrap()).unwrap();
                assert!(socket.is_open_in(cat.id()) && !socket.is_open_in(process::id()));
                assert_eq!(socket.owner(), Some(cat.id()));
                assert_eq!(command_line(process::id()).last(), env::args().next_back().as_ref());
                drop(server);
                cat.wait().unwrap();
            }
        }
    };
}

#[cfg(target_os = "linux")]
suite!(linux);
suite!(portable);
