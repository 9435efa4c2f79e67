//! `--enable-pprof`: profiles of this process under `/debug/pprof/`, with the paths of Go's package `net/http/pprof`.
use crate::{
    process::{
        arguments::arguments,
        clock,
        profile::{
            PATH_PREFIX, Samples, cpu,
            encode::{self, ProfileKind},
            heap,
        },
    },
    protocol::response::{self, HttpResponse, plain_text},
    transport::percent,
};
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use std::{error::Error, fmt::Write as _, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};

/// The default duration of a CPU profile, as in Go.
const DEFAULT_CPU_PROFILE_DURATION: Duration = Duration::from_secs(30);

/// Maximum body size of a `/debug/pprof/symbol` request.
const SYMBOL_REQUEST_BYTES_MAX: usize = 1 << 20;

const CPU_PROFILE: ProfileKind = ProfileKind {
    sample_types: &[("samples", "count"), ("cpu", "nanoseconds")],
    default_type_index: 1,
    period: ("cpu", "nanoseconds"),
    drop_frames: "",
};

const HEAP_PROFILE: ProfileKind = ProfileKind {
    sample_types: &[
        ("alloc_objects", "count"),
        ("alloc_space", "bytes"),
        ("inuse_objects", "count"),
        ("inuse_space", "bytes"),
    ],
    default_type_index: 3,
    period: ("space", "bytes"),
    drop_frames: "<?alloc::(alloc|raw_vec)::.*|.*__rust_(re)?alloc(_zeroed)?|.*Sampled.*GlobalAlloc.*",
};

const ALLOCS_PROFILE: ProfileKind = ProfileKind { default_type_index: 1, ..HEAP_PROFILE };

const INDEX_HTML: &str = "<!DOCTYPE html>
<title>/debug/pprof/</title>
<h1>Profiles</h1>
<p><code>go tool pprof http://&lt;this address&gt;/debug/pprof/heap</code> opens a profile.</p>
<ul>
<li><a href=\"profile?seconds=30\">profile</a>: the functions that use the CPU during the next seconds</li>
<li><a href=\"heap\">heap</a>: the functions that have allocated the memory in use</li>
<li><a href=\"allocs\">allocs</a>: the functions that have allocated memory since the start</li>
<li><a href=\"threadcreate\">threadcreate</a>: the threads and their CPU time</li>
<li><a href=\"cmdline\">cmdline</a>: the command line</li>
</ul>
";

pub async fn respond<B>(request: Request<B>) -> HttpResponse
where
    B: hyper::body::Body,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let path = request.uri().path().to_string();
    let query = request.uri().query().unwrap_or_default().to_string();
    let seconds = query.split('&').find_map(|pair| pair.strip_prefix("seconds=")?.parse().ok());
    let duration = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let duration = duration.filter(|duration| !duration.is_zero());
    match path.strip_prefix(PATH_PREFIX) {
        None => response::not_found(),
        Some("") => {
            let mut response = plain_text(StatusCode::OK, INDEX_HTML.to_string());
            let html = HeaderValue::from_static("text/html; charset=utf-8");
            response.headers_mut().insert(header::CONTENT_TYPE, html);
            response
        }
        Some("profile") => {
            let duration = duration.unwrap_or(DEFAULT_CPU_PROFILE_DURATION);
            match cpu::samples(duration).await {
                Ok(samples) => {
                    attachment(
                        "profile",
                        &CPU_PROFILE,
                        samples,
                        cpu::SAMPLE_INTERVAL.as_nanos() as i64,
                        duration,
                    )
                    .await
                }
                Err(reason) => {
                    let line = format!("Could not enable CPU profiling: {reason}");
                    response::text_line(StatusCode::INTERNAL_SERVER_ERROR, &line)
                }
            }
        }
        Some(name @ ("heap" | "allocs")) => {
            let kind = if name == "heap" { &HEAP_PROFILE } else { &ALLOCS_PROFILE };
            let duration = duration.unwrap_or_default();
            let before = if duration.is_zero() { Samples::new() } else { heap::samples() };
            sleep(duration).await;
            let mut samples = heap::samples();
            for (stack, values) in &mut samples {
                let before = before.get(stack).into_iter().flatten();
                values.iter_mut().zip(before).for_each(|(value, before)| *value -= before);
            }
            attachment(name, kind, samples, heap::SAMPLE_INTERVAL_BYTES, duration).await
        }
        Some("symbol") => resolve_symbols(request, &query).await,
        Some("cmdline") => plain_text(StatusCode::OK, arguments().join("\0")),
        Some("goroutine" | "threadcreate") => list_threads(),
        Some(name @ ("block" | "mutex" | "trace")) => {
            let line = format!("This server is not written in Go and has no {name} profile.");
            response::text_line(StatusCode::NOT_IMPLEMENTED, &line)
        }
        Some(_) => response::text_line(StatusCode::NOT_FOUND, "Unknown profile"),
    }
}

/// Encodes a profile as a file download. `period` is the sampling interval, in nanoseconds or bytes.
async fn attachment(
    name: &str,
    kind: &'static ProfileKind,
    mut samples: Samples,
    period: i64,
    duration: Duration,
) -> HttpResponse {
    samples.retain(|_, values| values.iter().any(|value| *value != 0));
    let times = (clock::wall_nanos(), u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
    let profile = spawn_blocking(move || encode::encode(kind, samples, period, times)).await;
    let Ok(profile) = profile else { return response::empty(StatusCode::SERVICE_UNAVAILABLE) };
    let mut response = plain_text(StatusCode::OK, String::new()).map(|_| profile.into());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    if let Ok(attachment) = HeaderValue::try_from(format!("attachment; filename=\"{name}\"")) {
        headers.insert(header::CONTENT_DISPOSITION, attachment);
    }
    response
}

/// Resolves addresses like `0x1f+0x2e`, from the body or the query, to function names.
async fn resolve_symbols<B>(request: Request<B>, query: &str) -> HttpResponse
where
    B: hyper::body::Body,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let body = Limited::new(request.into_body(), SYMBOL_REQUEST_BYTES_MAX).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let address_list = if body.is_empty() { percent::decode(query) } else { String::from_utf8_lossy(&body) };
    let addresses = address_list.split('+').filter_map(|word| {
        let digits = word.trim().strip_prefix("0x")?;
        usize::from_str_radix(digits, 16).ok()
    });
    let addresses: Vec<usize> = addresses.collect();
    let lines = spawn_blocking(move || {
        // `num_symbols` only tells pprof whether any symbols are available.
        let mut lines = "num_symbols: 1\n".to_string();
        for address in addresses {
            if let Some(frame) = encode::resolved_frames(address).pop() {
                lines += &format!("{address:#x} {}\n", frame.name);
            }
        }
        encode::clear_symbol_cache();
        lines
    });
    plain_text(StatusCode::OK, lines.await.unwrap_or_default())
}

/// The list of threads, in place of Go's goroutines.
fn list_threads() -> HttpResponse {
    let mut lines = String::new();
    for thread in detcd_platform::thread_stats() {
        writeln!(lines, "{} {} {} {}ms", thread.id, thread.state, thread.name, thread.cpu_ms)
            .expect("a growing text has room");
    }
    plain_text(StatusCode::OK, format!("Threads: ID, state, name, CPU time\n{lines}"))
}
