//! Packages of small stand-ins for the programs: layout, checksums, and equal bytes.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use flate2::read::GzDecoder;
use serde_json::Value;

use super::binaries::Binaries;
use super::image::{ETCD_VERSION, kubernetes_tag};
use super::release::Release;
use super::symbols::{Program, Symbols};
use super::{Options, artifacts, sha256};

const TIME: u64 = 1_769_903_999;

fn root() -> PathBuf {
    crate::workspace_root()
}

fn release(arch: &'static str) -> Release {
    Release { version: "1.2.3".to_owned(), arch, time: TIME, notices: "notices".to_owned() }
}

static PACKAGES: LazyLock<BTreeMap<String, Vec<u8>>> = LazyLock::new(packages);

fn packages() -> BTreeMap<String, Vec<u8>> {
    let program = |code: &str, build_id: &str| {
        let symbols = Symbols { build_id: build_id.to_owned(), file: format!("{code}'s").into_bytes() };
        Program { code: code.as_bytes().to_vec(), symbols: Some(symbols) }
    };
    let programs = Binaries::of([
        program("server", "0a1b2c"),
        program("client", "3d"),
        program("tool", "4e5f"),
        program("tester", "6a"),
    ]);
    let artifacts = artifacts(&root(), &release("amd64"), &programs, Some(b"counts".to_vec())).unwrap();
    artifacts.into_iter().map(|artifact| (artifact.name, artifact.bytes)).collect()
}

fn gunzip(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    GzDecoder::new(bytes).read_to_end(&mut plain).unwrap();
    plain
}

/// Mode and contents by path.
fn untar(bytes: &[u8]) -> BTreeMap<String, (u32, Vec<u8>)> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(bytes).entries().unwrap() {
        let mut entry = entry.unwrap();
        let header = entry.header();
        assert_eq!((header.uid().unwrap(), header.gid().unwrap(), header.mtime().unwrap()), (0, 0, TIME));
        let (path, mode) = (String::from_utf8(entry.path_bytes().to_vec()).unwrap(), header.mode().unwrap());
        let mut data = Vec::new();
        entry.read_to_end(&mut data).unwrap();
        files.insert(path, (mode, data));
    }
    files
}

#[test]
fn equal_programs_give_equal_packages_with_their_checksums() {
    let packages = &*PACKAGES;
    assert_eq!(packages, &self::packages());
    let sums = String::from_utf8(packages["SHA256SUMS"].clone()).unwrap();
    assert_eq!(sums.lines().count(), packages.len() - 1);
    for line in sums.lines() {
        let (sum, name) = line.split_once("  ").unwrap();
        assert_eq!(sum, sha256(&packages[name]));
    }
}

#[test]
fn the_archive_is_laid_out_as_etcds() {
    let files = untar(&gunzip(&PACKAGES["detcd-v1.2.3-linux-amd64.tar.gz"]));
    let file = |name: &str| &files[&format!("detcd-v1.2.3-linux-amd64/{name}")];
    assert_eq!(file("etcd"), &(0o755, b"server".to_vec()));
    assert_eq!(file("etcdctl"), &(0o755, b"client".to_vec()));
    assert_eq!(file("etcdutl"), &(0o755, b"tool".to_vec()));
    assert!(file("README.md").1.starts_with(b"# detcd"));
    assert_eq!(file("docs/").0, 0o755);
    assert_eq!(file("docs/operating/guide.md").0, 0o644);
    let architecture = String::from_utf8_lossy(&file("docs/ARCHITECTURE.md").1);
    assert!(architecture.contains("core/src/raft/vote.rs") && !architecture.contains("](../core/"));
    assert!(String::from_utf8_lossy(&file("README.md").1).contains("](docs/"));
}

#[test]
fn the_image_holds_what_its_manifest_names() {
    let files = untar(&PACKAGES["detcd-v1.2.3-image-amd64.tar"]);
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().unwrap();
        let bytes = &files[&format!("blobs/{}", digest.replace(':', "/"))].1;
        assert_eq!(
            (format!("sha256:{}", sha256(bytes)), Some(bytes.len() as u64)),
            (digest.to_owned(), descriptor["size"].as_u64())
        );
        bytes.clone()
    };
    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
    let manifest = json(&blob(&json(&files["index.json"].1)["manifests"][0]));
    let config = json(&blob(&manifest["config"]));
    assert_eq!(config["config"]["Cmd"][0], "/usr/local/bin/etcd");
    assert_eq!(config["created"], "2026-01-31T23:59:59Z");
    let layer = gunzip(&blob(&manifest["layers"][0]));
    assert_eq!(config["rootfs"]["diff_ids"][0], format!("sha256:{}", sha256(&layer)));
    let layer = untar(&layer);
    assert_eq!(text(&layer, "usr/share/doc/detcd/THIRD-PARTY-NOTICES"), "notices");
    assert_eq!(layer["usr/local/bin/etcd"], (0o755, b"server".to_vec()));
    for folder in ["etcd-data/", "var/etcd/", "var/lib/etcd/", "tmp/"] {
        assert!(layer.contains_key(folder), "{folder}");
    }
    let docker = json(&files["manifest.json"].1);
    assert!(files.contains_key(docker[0]["Config"].as_str().unwrap()));
    assert!(files.contains_key(docker[0]["Layers"][0].as_str().unwrap()));
}

#[test]
fn the_image_archives_differ_only_in_the_image_name() {
    let for_kubeadm = format!("localhost/detcd/etcd:{ETCD_VERSION}-detcd.1.2.3");
    let names = [
        ("image", "docker.io/library/detcd:v1.2.3", "detcd:v1.2.3"),
        ("kubernetes", &for_kubeadm, &for_kubeadm),
    ];
    let [plain, kubernetes] = names.map(|(archive, in_containerd, in_docker)| {
        let mut files = untar(&PACKAGES[&format!("detcd-v1.2.3-{archive}-amd64.tar")]);
        let [index, docker] = ["index.json", "manifest.json"]
            .map(|path| serde_json::from_slice::<Value>(&files.remove(path).unwrap().1).unwrap());
        let [manifest] = &index["manifests"].as_array().unwrap()[..] else { panic!("{index}") };
        assert_eq!(manifest["annotations"]["io.containerd.image.name"], in_containerd);
        assert_eq!(docker[0]["RepoTags"], serde_json::json!([in_docker]));
        (manifest["digest"].clone(), files)
    });
    assert_eq!(plain, kubernetes);
}

#[test]
fn the_kubernetes_tag_has_the_etcd_version_of_the_server() {
    let source = std::fs::read_to_string(root().join("core/src/version.rs")).unwrap();
    let line = source.lines().find(|line| line.starts_with("pub const SERVER_VERSION")).unwrap();
    let numbers: Vec<_> = line.split(|c: char| !c.is_ascii_digit()).filter(|part| !part.is_empty()).collect();
    assert_eq!(numbers.join("."), ETCD_VERSION);
}

#[test]
fn the_kubernetes_page_has_the_tag_of_this_release() {
    let page = std::fs::read_to_string(root().join("docs/operating/kubernetes.md")).unwrap();
    let tag = kubernetes_tag(env!("CARGO_PKG_VERSION"));
    assert!(page.contains(&tag), "{tag}");
    assert_eq!(page.matches(&tag).count(), page.matches("-detcd.").count(), "a tag is not {tag}");
}

/// The files of a Debian package, and its control files.
fn debian(name: &str) -> [BTreeMap<String, (u32, Vec<u8>)>; 2] {
    let package = &PACKAGES[name];
    let mut rest = package.strip_prefix(b"!<arch>\n").unwrap();
    let mut parts = BTreeMap::new();
    while let Some((header, after)) = rest.split_at_checked(60) {
        let header = std::str::from_utf8(header).unwrap();
        let size: usize = header[48..58].trim().parse().unwrap();
        parts.insert(header[..16].trim().to_owned(), after[..size].to_vec());
        rest = &after[size + size % 2..];
    }
    assert_eq!(parts["debian-binary"], b"2.0\n");
    ["data.tar.gz", "control.tar.gz"].map(|part| untar(&gunzip(&parts[part])))
}

fn text(files: &BTreeMap<String, (u32, Vec<u8>)>, path: &str) -> String {
    String::from_utf8(files[path].1.clone()).unwrap()
}

#[test]
fn the_debian_package_takes_the_place_of_etcd_server() {
    let [data, control] = debian("detcd_1.2.3_amd64.deb");
    let fields = text(&control, "./control");
    assert!(fields.contains("\nVersion: 1.2.3\nArchitecture: amd64\nInstalled-Size: "), "{fields}");
    for script in ["preinst", "postinst", "prerm", "postrm"] {
        assert_eq!(control[&format!("./{script}")].0, 0o755);
    }
    assert_eq!(data["./usr/bin/etcd"], (0o755, b"server".to_vec()));
    let unit = text(&data, "./usr/lib/systemd/system/etcd.service");
    assert!(
        unit.starts_with("[Unit]") && unit.contains("\nExecStart=/usr/bin/etcd $DAEMON_ARGS\n"),
        "{unit}"
    );
    // dpkg would ask about a file that the admin has changed.
    assert!(!control.contains_key("./conffiles") && !data.keys().any(|path| path.starts_with("./etc")));
    // Debian 13 deletes what it finds below /lib.
    assert!(!data.keys().any(|path| path.starts_with("./lib")));
}

#[test]
fn archives_and_debian_packages_have_the_notices() {
    let archives = [
        "detcd-v1.2.3-linux-amd64.tar.gz",
        "detcd-v1.2.3-linux-amd64-debug.tar.gz",
        "detcd-1.2.3-npm-amd64.tgz",
    ];
    let debs = ["detcd_1.2.3_amd64.deb", "detcd-dbgsym_1.2.3_amd64.deb"].map(debian).map(|[data, _]| data);
    for files in archives.map(|name| untar(&gunzip(&PACKAGES[name]))).iter().chain(&debs) {
        let path = files.keys().find(|path| path.ends_with("/THIRD-PARTY-NOTICES")).unwrap();
        assert_eq!(text(files, path), "notices");
    }
}

#[test]
fn the_notices_cover_linked_crates_and_their_c_libraries() {
    let notices = super::notices::notices(&root(), "x86_64-unknown-linux-gnu").unwrap();
    for expected in
        ["\ntokio v", "Tokio Contributors", "\nrcgen v", "Daan Leijen", "BoringSSL", "Apache Arrow"]
    {
        assert!(notices.contains(expected), "{expected}");
    }
    for unlinked in ["\nproptest v", "\nmadsim v", "\ndetcd-core v"] {
        assert!(!notices.contains(unlinked), "{unlinked}");
    }
}

#[test]
fn symbols_have_packages_of_their_own() {
    let [data, control] = debian("detcd-dbgsym_1.2.3_amd64.deb");
    assert_eq!(data["./usr/lib/debug/.build-id/0a/1b2c.debug"], (0o644, b"server's".to_vec()));
    let fields = text(&control, "./control");
    assert!(fields.contains("\nDepends: detcd (= 1.2.3)\nBuild-Ids: 0a1b2c 3d 4e5f 6a\n"), "{fields}");
    let files = untar(&gunzip(&PACKAGES["detcd-v1.2.3-linux-amd64-debug.tar.gz"]));
    assert_eq!(files["detcd-v1.2.3-linux-amd64/etcdctl.debug"], (0o644, b"client's".to_vec()));
}

#[test]
fn the_chart_brings_dashboard_and_alerts() {
    let files = untar(&gunzip(&PACKAGES["detcd-v1.2.3-chart.tgz"]));
    for name in ["etcd-dashboard.json", "etcd-alerts.yml"] {
        let original = std::fs::read(root().join("docs/examples").join(name)).unwrap();
        assert_eq!(files[&format!("etcd/files/{name}")].1, original);
    }
    let chart = String::from_utf8(files["etcd/Chart.yaml"].1.clone()).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    assert!(chart.contains(&format!("\nversion: {version}\nappVersion: v{version}\n")), "{chart}");
}

#[test]
fn the_wheel_lists_its_files_and_installs_the_programs() {
    let wheel = &PACKAGES["detcd-1.2.3-py3-none-manylinux_2_17_x86_64.musllinux_1_1_x86_64.whl"];
    let mut zip = zip::ZipArchive::new(std::io::Cursor::new(wheel)).unwrap();
    let count = zip.len();
    let mut file = |name: &str| {
        let mut file = zip.by_name(name).unwrap();
        (file.unix_mode().unwrap(), std::io::read_to_string(&mut file).unwrap())
    };
    assert_eq!(file("detcd-1.2.3.data/scripts/jepsen-like"), (0o100_755, "tester".to_owned()));
    assert_eq!(file("detcd-1.2.3.dist-info/THIRD-PARTY-NOTICES").1, "notices");
    let record = file("detcd-1.2.3.dist-info/RECORD").1;
    assert_eq!(record.lines().count(), count);
    // As Python's hashlib and base64 give it.
    assert!(record.contains("/etcd,sha256=s-rNM0M7MbUlI1EDLJs-ei56p3ONXezfDdbGJoCFPAY,6\n"), "{record}");
    for module in std::fs::read_dir(root().join("packaging/python/detcd")).unwrap().flatten() {
        let name = module.file_name().into_string().unwrap();
        assert!(module.path().is_dir() || record.contains(&format!("detcd/{name},")), "{name}");
    }
}

#[test]
#[cfg(target_env = "gnu")]
fn a_dynamic_program_names_its_glibc() {
    let minor = super::wheel::needed_glibc(&std::fs::read("/proc/self/exe").unwrap());
    assert!(minor.is_some_and(|minor| (17..100).contains(&minor)), "{minor:?}");
}

#[test]
fn the_npm_package_names_its_programs() {
    let files = untar(&gunzip(&PACKAGES["detcd-1.2.3-npm-amd64.tgz"]));
    let manifest: Value = serde_json::from_str(&text(&files, "package/package.json")).unwrap();
    let program = format!("package/{}", manifest["bin"]["jepsen-like"].as_str().unwrap());
    assert_eq!((&files[&program], &manifest["cpu"][0]), (&(0o755, b"tester".to_vec()), &"x64".into()));
}

#[test]
fn dates_count_leap_years() {
    let mails = |time| Release { time, ..release("amd64") }.rfc2822();
    assert_eq!(mails(0), "Thu, 01 Jan 1970 00:00:00 +0000");
    assert_eq!(mails(1_709_210_096), "Thu, 29 Feb 2024 12:34:56 +0000");
    assert_eq!(mails(TIME), "Sat, 31 Jan 2026 23:59:59 +0000");
}

#[test]
fn only_linux_on_known_processors_is_packaged() {
    let root = Path::new("/");
    for target in ["x86_64-apple-darwin", "riscv64gc-unknown-linux-gnu", "linux"] {
        assert!(Release::current(root, target).is_err(), "{target}");
    }
}

#[test]
fn the_server_has_a_profile_wherever_one_can_be_recorded() {
    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }
    let has_profile = |line: &str, obstacle: Option<&str>| {
        let line: Line = clap::Parser::parse_from(line.split(' '));
        line.options.has_profile(obstacle.map(str::to_owned))
    };
    assert_eq!(has_profile("package", None), Ok(true));
    assert_eq!(has_profile("package --no-pgo", None), Ok(false));
    assert_eq!(has_profile("package", Some("no tools")), Ok(false));
    assert_eq!(has_profile("package --pgo", Some("no tools")), Err("no tools".to_owned()));
    assert_eq!(has_profile("package --profile earlier", Some("no tools")), Ok(true));
}
