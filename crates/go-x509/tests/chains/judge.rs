//! The program of `crates/go-x509/judge`, which answers with Go's verdicts.

use super::plan::Case;
use super::verdict::Verdict;
use std::io::{BufReader, BufWriter, Read, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

pub struct Judge {
    child: Child,
    input: Option<BufWriter<ChildStdin>>,
    output: BufReader<ChildStdout>,
}

/// The rules of earlier versions differ.
const VERSION: (u32, u32) = (1, 26);

impl Judge {
    /// Builds and starts the program. The error says what this machine lacks for it.
    pub fn start() -> Result<Judge, String> {
        let go = |args: &[&str]| {
            let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/judge");
            // Go fetches nothing, and ignores the settings of other projects.
            let go = Command::new("go")
                .current_dir(folder)
                .args(args)
                .env("GOTOOLCHAIN", "local")
                .env("GOPROXY", "off")
                .env("GOFLAGS", "")
                .env("GOWORK", "off")
                .output();
            go.map(|output| {
                (
                    output.status.success(),
                    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
                )
            })
        };
        let (_, version) =
            go(&["env", "GOVERSION"]).map_err(|error| format!("Go is not installed: {error}"))?;
        let mut numbers =
            version.trim().trim_start_matches("go").split('.').map_while(|number| number.parse().ok());
        if (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < VERSION {
            return Err(format!("Go {}.{} is not installed, only {}", VERSION.0, VERSION.1, version.trim()));
        }
        let program = concat!(env!("CARGO_TARGET_TMPDIR"), "/judge");
        let (is_built, output) = go(&["build", "-o", program, "."]).expect("Go has run before");
        assert!(is_built, "crates/go-x509/judge does not build: {output}");
        let mut child =
            Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it was built");
        let input = child.stdin.take().map(BufWriter::new);
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        Ok(Judge { child, input, output })
    }

    /// Hands over a batch. Its verdicts have to be read before the next one.
    pub fn send(&mut self, cases: &[Case]) {
        let input = self.input.as_mut().expect("it is open until the end");
        let mut out = Vec::new();
        let number = |out: &mut Vec<u8>, number: usize| out.extend((number as u32).to_be_bytes());
        let text = |out: &mut Vec<u8>, text: &[u8]| {
            number(out, text.len());
            out.extend(text);
        };
        number(&mut out, cases.len());
        for case in cases {
            out.extend(case.now.to_be_bytes());
            text(&mut out, &case.file);
            text(&mut out, case.dialled.as_bytes());
            number(&mut out, case.shown.len());
            case.shown.iter().for_each(|der| text(&mut out, der));
            number(&mut out, case.allowed.len());
            case.allowed.iter().for_each(|name| text(&mut out, name.as_bytes()));
            text(&mut out, &case.revocations);
        }
        input.write_all(&out).and_then(|()| input.flush()).expect("the judge reads");
    }

    pub fn verdicts(&mut self, cases: &[Case]) -> Vec<Verdict> {
        let mut text = || {
            let mut length = [0; 4];
            self.output.read_exact(&mut length).expect("the judge answers");
            let mut text = vec![0; u32::from_be_bytes(length) as usize];
            self.output.read_exact(&mut text).expect("the judge answers");
            String::from_utf8_lossy(&text).into_owned()
        };
        let mut verdict = |case: &Case| {
            let [file, leaf, content, client, server, list, revoked] = [(); 7].map(|()| text());
            let accepted = |error: String| if error.is_empty() { Ok(()) } else { Err(error) };
            Verdict {
                file: accepted(file),
                leaf: accepted(leaf).map(|()| content),
                revoked: accepted(list).map(|()| revoked),
                client: accepted(client),
                server: accepted(server),
                allowed: case.allowed.iter().map(|_| accepted(text())).collect(),
            }
        };
        cases.iter().map(&mut verdict).collect()
    }
}

impl Drop for Judge {
    fn drop(&mut self) {
        // The end of its input ends the program.
        self.input = None;
        self.child.wait().expect("it ends");
    }
}
