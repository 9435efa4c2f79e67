//! The settings and failures of object stores, against scripted servers on the loopback address.
use crate::support::{Member, TIMEOUT, TempDir, alone, error_of, retry};
use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpListener,
    process::Command,
    sync::mpsc,
    thread,
    time::Instant,
};

type Variables<'a> = &'a [(&'a str, &'a str)];

const NO_KEYS: Variables = &[("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")];

/// Sends the same response to every request.
struct Server {
    url: String,
    request_heads: mpsc::Receiver<String>,
}

impl Server {
    fn new(status: u16, body: &str) -> Server {
        Server::raw(format!(
            "HTTP/1.1 {status} X\r\nETag: 1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ))
    }

    fn raw(response: String) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (sender, request_heads) = mpsc::channel();
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let (sender, response) = (sender.clone(), response.clone());
                thread::spawn(move || {
                    let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                    sender
                        .send(lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n"))
                        .ok();
                    stream.write_all(response.as_bytes()).and_then(|()| stream.read_to_end(&mut Vec::new()))
                });
            }
        });
        Server { url, request_heads }
    }

    fn empty() -> Server {
        Server::new(200, "<ListBucketResult></ListBucketResult>")
    }

    /// Points every endpoint, including the metadata services, at this server.
    fn variables<'a>(&'a self, overrides: Variables<'a>) -> Vec<(&'a str, &'a str)> {
        let urls = [
            "AWS_ENDPOINT_URL",
            "AWS_METADATA_ENDPOINT",
            "GOOGLE_BASE_URL",
            "AZURE_STORAGE_ENDPOINT",
            "AZURE_MSI_ENDPOINT",
        ];
        let hosts = ["GCE_METADATA_HOST", "GCE_METADATA_IP"].map(|name| (name, &self.url["http://".len()..]));
        let dummies = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AZURE_STORAGE_ACCOUNT_NAME"]
            .map(|name| (name, "dummy"));
        [&urls.map(|name| (name, self.url.as_str()))[..], &hosts, &dummies, overrides].concat()
    }

    #[track_caller]
    fn assert_list_fails(&self, scheme: &str, overrides: Variables, expected: &str) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
        command.env_clear().envs(self.variables(overrides)).args([
            "archive",
            "list",
            &format!("{scheme}://b/p"),
        ]);
        let (_, error) = error_of(command.output().unwrap());
        let is_clean = !["panicked", "hunter2", "\x1b"].iter().any(|word| error.contains(word));
        assert!(error.contains(expected) && is_clean, "expected {expected}: {error}");
    }

    fn start_member(&self, directory: &TempDir, overrides: Variables) -> Member {
        let mut member = alone(directory);
        member.flag("--archive=s3://b/p");
        member.flag("--archive-interval=50ms");
        member.start_with(&self.variables(overrides));
        member.wait_healthy();
        member
    }

    fn await_request(&self, part: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.request_heads.recv_timeout(deadline - Instant::now()).expect(part).contains(part) {}
    }
}

#[test]
fn a_wrong_variable_is_named_before_any_request() {
    let server = Server::empty();
    for (scheme, name, value) in [
        ("s3", "AWS_ENDPOINT_URL", "127.0.0.1:1"),
        ("s3", "AWS_ENDPOINT_URL_S3", "http://127.0.0.1:99999"),
        ("s3", "AWS_SESSION_TOKEN", "hunter2\nhunter2"),
        ("s3", "AWS_SECRET_ACCESS_KEY", ""),
        ("s3", "AWS_SERVER_SIDE_ENCRYPTION", "kms"),
        ("s3", "AWS_TIMEOUT", "soon"),
        ("s3", "AWS_ALLOW_HTTP", "maybe"),
        ("s3", "AWS_CA_BUNDLE", "/dev/null"),
        ("gs", "GOOGLE_APPLICATION_CREDENTIALS", "/dev/null"),
        ("gs", "GOOGLE_APPLICATION_CREDENTIALS", "{\"private_key\":\"hunter2\"}"),
        ("gs", "GOOGLE_SERVICE_ACCOUNT_KEY", "\"hunter2\" x"),
        ("az", "AZURE_STORAGE_ACCOUNT_NAME", ""),
        ("az", "AZURE_STORAGE_ACCOUNT_KEY", "hunter2!"),
        ("az", "AZURE_STORAGE_SAS_TOKEN", "hunter2"),
        ("az", "AZURE_STORAGE_ENDPOINT", "localhost:1"),
    ] {
        server.assert_list_fails(scheme, &[(name, value)], name);
    }
    assert!(server.request_heads.try_recv().is_err());
}

#[test]
fn a_failed_request_names_the_setting_to_check() {
    for (status, body, expected) in [
        (403, "AccessDenied\x1b[2J", "may list objects"),
        (403, "SignatureDoesNotMatch<Message></Message>hunter2", "AWS_SECRET_ACCESS_KEY"),
        (301, "", "set AWS_REGION"),
        (404, "NoSuchBucket", "create the bucket"),
        (200, "<html>Log in</html>", "AWS_ENDPOINT_URL"),
        (200, "<R><IsTruncated>true</IsTruncated></R>", "ListObjectsV2"),
    ] {
        Server::new(status, body).assert_list_fails("s3", &[], expected);
    }
    for scheme in ["s3", "gs", "az"] {
        Server::new(404, "").assert_list_fails(scheme, NO_KEYS, "found no credentials");
    }
}

#[test]
fn a_stalled_response_with_an_absurd_length_times_out() {
    let server = Server::raw(format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{}",
        1_u64 << 60,
        " ".repeat(1 << 20)
    ));
    let directory = TempDir::new("store-stall");
    server.start_member(&directory, &[("AWS_READ_TIMEOUT", "200ms")]).wait_for_line("timed out");
}

#[test]
fn a_panic_of_the_client_is_an_ordinary_error() {
    // The metadata service's token becomes a header.
    let (server, directory) = (Server::new(200, "hunter2\nhunter2"), TempDir::new("store-panic"));
    server.assert_list_fails("s3", NO_KEYS, "is malformed");
    let member = server.start_member(&directory, NO_KEYS);
    member.wait_for_line("is malformed");
    retry(&member, &["put", "still", "serving"]);
}

#[test]
fn uploads_have_trimmed_settings_and_a_signed_checksum() {
    let (server, directory) = (Server::empty(), TempDir::new("store-checksum"));
    let _member =
        server.start_member(&directory, &[("AWS_ACCESS_KEY_ID", " id\r\n"), ("AWS_REGION", "eu\n")]);
    server.await_request("/eu/s3/aws4_request, SignedHeaders=content-md5;");
}

#[test]
fn the_credentials_file_is_read_again() {
    let (server, directory) = (Server::new(403, ""), TempDir::new("store-credentials"));
    let path = directory.file("credentials");
    let write = |id| {
        let text = format!(
            "\u{feff}[backup]\r\nAWS_ACCESS_KEY_ID = {id} # note\r\naws_secret_access_key=hunter2\r\n[x]\r\naws_access_key_id=x"
        );
        fs::write(&path, text).unwrap();
    };
    write("old");
    let mut variables = [NO_KEYS, &[("AWS_SHARED_CREDENTIALS_FILE", &path)]].concat();
    server.assert_list_fails("s3", &variables, "[default] (AWS_PROFILE) has no");
    variables.push(("AWS_PROFILE", "backup"));
    let _member = server.start_member(&directory, &variables);
    server.await_request("Credential=old/");
    write("new");
    server.await_request("Credential=new/");
}
