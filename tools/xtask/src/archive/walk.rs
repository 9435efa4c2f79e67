//! The point-in-time recovery of docs/operating/archive.md on MinIO and SeaweedFS, with and without encryption.

use std::fs;
use std::process::Command;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

use super::s3::{BUCKET, S3};
use super::{Bench, eventually, json, output};
use crate::bench::cluster::Cluster;
use crate::soak::is_installed;

const MEMBERS: usize = 3;
const KEYS: usize = 20;

pub fn run(bench: &Bench) -> Result<(), String> {
    for (server, version, start) in
        [("minio", "--version", S3::minio as fn(&_, &_) -> _), ("weed", "version", S3::seaweedfs)]
    {
        let tools = [(server, version), ("curl", "--version"), ("age", "--version")];
        if let Some((missing, _)) = tools.iter().find(|(tool, argument)| !is_installed(tool, argument)) {
            detcd_test_cluster::skip(&format!("the walk on {server} needs {missing} in PATH"))?;
            continue;
        }
        let s3 = start(bench.folder.0.join(server).as_path(), &bench.stop)?;
        for (mode, is_encrypted) in [("plaintext", false), ("encrypted", true)] {
            let walk = Walk { bench, s3: &s3, name: format!("{server}-{mode}"), is_encrypted };
            walk.run().map_err(|why| format!("{}: {why}", walk.name))?;
            println!("{}: restored twice with rising revisions, and verified", walk.name);
        }
    }
    Ok(())
}

struct Walk<'a> {
    bench: &'a Bench,
    s3: &'a S3,
    name: String,
    is_encrypted: bool,
}

fn call(cluster: &Cluster, method: &str, request: &Value) -> Result<Value, String> {
    cluster.call(&cluster.clients()[0], method, &request.to_string())
}

fn revision_of(response: &Value) -> Result<u64, String> {
    let revision = response["header"]["revision"].as_str().and_then(|text| text.parse().ok());
    revision.ok_or_else(|| format!("no revision in {response}"))
}

fn put(cluster: &Cluster, key: &str, lease: usize) -> Result<u64, String> {
    let key = STANDARD.encode(key);
    revision_of(&call(cluster, "kv/put", &json!({ "key": key, "value": key, "lease": lease }))?)
}

impl Walk<'_> {
    fn file(&self, extension: &str) -> String {
        format!("{}/{}.{extension}", self.bench.folder.0.display(), self.name)
    }

    fn url(&self) -> String {
        format!("s3://{BUCKET}/{}", self.name)
    }

    fn etcdutl(&self, args: &[&str]) -> Result<String, String> {
        Ok(self.bench.archive(&self.s3.address, args)?.0)
    }

    /// Runs a command on this walk's archive, with its key.
    fn archive(&self, command: &str, args: &[&str]) -> Result<String, String> {
        let key = self.is_encrypted.then(|| format!("--key-file={}", self.file("key")));
        self.etcdutl(&[&[command, &self.url()], key.as_deref().as_slice(), args].concat())
    }

    fn await_revision(&self, revision: u64) -> Result<(), String> {
        eventually(&self.bench.stop, || {
            let listed = json(&self.archive("list", &["-w=json"])?)?;
            let clusters = listed.as_array().into_iter().flatten();
            let mut stretches = clusters.filter_map(|cluster| cluster["restorable"].as_array()).flatten();
            let is_archived = stretches.any(|stretch| stretch["to"]["revision"].as_u64() >= Some(revision));
            is_archived.then_some(()).ok_or_else(|| format!("revision {revision} is not archived: {listed}"))
        })
    }

    fn run(&self) -> Result<(), String> {
        self.etcdutl(&["keygen", &self.file("key")])?;
        let key = self.is_encrypted.then(|| format!("--archive-key-file={}", self.file("key")));
        let mut cluster = self.bench.cluster(
            &self.name,
            MEMBERS,
            &self.url(),
            &self.s3.address,
            key.as_deref().as_slice(),
        )?;
        self.await_revision(1)?;
        call(&cluster, "lease/grant", &json!({ "ID": 1, "TTL": 3600 }))?;
        (0..KEYS).try_for_each(|number| put(&cluster, &format!("/app/{number}"), number % 2).map(drop))?;
        let everything = json!({ "key": "AA==", "range_end": "AA==" });
        let before = call(&cluster, "kv/range", &everything)?;
        call(&cluster, "kv/deleterange", &everything)?;
        let mut highest = put(&cluster, "/later", 0)?;
        self.await_revision(highest)?;

        let changes =
            self.archive("changes", &["--prefix=/app/", "--deletes", "--since=10 minutes ago", "-w=json"])?;
        let deletion = json(changes.lines().next().unwrap_or_default())?["revision"].as_u64();
        let deletion = deletion
            .filter(|_| changes.lines().count() == KEYS)
            .ok_or(format!("wrong deletions: {changes}"))?;
        // The second attempt must also skip the revisions of the first.
        for _ in 0..2 {
            self.restore(&mut cluster, deletion - 1)?;
            for client in cluster.clients() {
                let after = cluster.call(&client, "kv/range", &everything.to_string())?;
                if after["kvs"] != before["kvs"] || revision_of(&after)? <= highest {
                    return Err(format!("expected {} above revision {highest}, got {after}", before["kvs"]));
                }
            }
            // Fails unless the lease is back.
            highest = put(&cluster, "/later", 1)?;
            self.await_revision(highest)?;
        }
        cluster.terminate()?;
        self.archive("verify", &[])?;
        if self.is_encrypted { self.check_encryption() } else { Ok(()) }
    }

    /// Restores every member, with the flags that `archive restore` prints.
    fn restore(&self, cluster: &mut Cluster, revision: u64) -> Result<(), String> {
        let saved = self.archive("restore", &[&self.file("db"), &format!("--revision={revision}")])?;
        let printed = saved.split_whitespace().skip_while(|word| *word != "--bump-revision");
        let bump: Vec<&str> = printed.take_while(|word| *word != "--data-dir").collect();
        cluster.terminate()?;
        for member in cluster.members() {
            self.bench.restore_member(member, self.file("db").as_ref(), &bump)?;
        }
        cluster.start_again()
    }

    /// The `age` program must decrypt every object, and `etcdutl` must read what that program encrypts.
    fn check_encryption(&self) -> Result<(), String> {
        let [key, other, object, plaintext] =
            ["key", "other", "object", "plain"].map(|extension| self.file(extension));
        self.etcdutl(&["keygen", &other])?;
        let verify = |key| self.etcdutl(&["verify", &self.url(), "--key-file", key]);
        for (key, says) in [("", "no key was given"), (&other, "no key in")] {
            if !verify(key).is_err_and(|why| why.contains(says)) {
                return Err(format!("verify did not fail with {says:?}"));
            }
        }
        let listing = self.s3.curl(&format!("?list-type=2&prefix={}", self.name), &[])?;
        for (name, _) in listing.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
            self.s3.curl(&format!("/{name}"), &["--output", &object])?;
            if fs::metadata(&object).is_ok_and(|file| file.len() > 0) {
                output(Command::new("age").args(["--decrypt", "-i", &key, "-o", &plaintext, &object]))?;
                output(Command::new("age").args(["--encrypt", "-i", &other, "-o", &object, &plaintext]))?;
                self.s3.curl(&format!("/{name}"), &["--upload-file", &object])?;
            }
        }
        verify(&other).map(drop)
    }
}
