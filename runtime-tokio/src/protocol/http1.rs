//! The HTTP/1 server of every port, with the limits and timeouts of Go's `net/http` in place of hyper's.
use crate::process::profile;
use http::{Request, Response};
use hyper::{
    body::{Body, Incoming},
    rt::{self, Timer},
    server::conn::http1::{Builder, Connection},
    service::Service,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use pin_project_lite::pin_project;
use std::{
    convert::Infallible,
    error::Error,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// Maximum size of a request line and its headers in bytes, as in Go.
const HEADER_BYTES_MAX: usize = 1024 * 1024 + 4096;
/// Maximum number of headers. Go has no limit, but hyper allocates 64 bytes for each possible header of a request.
const HEADER_COUNT_MAX: usize = 1024;
/// Maximum time for which a request is still served after its client has closed the connection.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time for which input is discarded after the last response, as in Go.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum time for a request line and its headers.
#[derive(Clone, Copy, Debug)]
pub enum HeaderTimeout {
    /// The timeout starts at the request's first byte, so an idle connection stays open.
    FromFirstByte(Duration),
    /// The timeout includes the idle time before the request.
    FromLastResponse(Duration),
}

impl HeaderTimeout {
    /// etcd's `ReadHeaderTimeout`. Some clients fail a request when they find their idle connection closed.
    pub const CLIENTS: HeaderTimeout = HeaderTimeout::FromFirstByte(Duration::from_secs(5 * 60));
    /// The header timeout on the peer port. It exceeds etcd's 5 s, because members keep idle connections for forwarded
    /// calls.
    pub const PEERS: HeaderTimeout = HeaderTimeout::FromLastResponse(Duration::from_secs(30));
}

/// Returns the future that serves HTTP/1 on `stream`.
pub fn serve_connection<C, S, B>(
    stream: C,
    timeout: HeaderTimeout,
    service: S,
) -> Connection<TokioIo<GracefulStream<C>>, TrackedService<S>>
where
    C: AsyncRead + AsyncWrite + Unpin,
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible>,
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let progress = Arc::new(ConnectionProgress::default());
    let mut builder = Builder::new();
    builder
        .title_case_headers(true)
        .max_headers(HEADER_COUNT_MAX)
        .max_header_size(HEADER_BYTES_MAX)
        .max_buf_size(HEADER_BYTES_MAX);
    match timeout {
        HeaderTimeout::FromFirstByte(time) => {
            builder.timer(FirstByteTimer(progress.clone())).header_read_timeout(time)
        }
        HeaderTimeout::FromLastResponse(time) => builder.timer(TokioTimer::new()).header_read_timeout(time),
    };
    let stream =
        GracefulStream { stream, progress: progress.clone(), half_close_timer: None, linger_timer: None };
    builder.serve_connection(TokioIo::new(stream), TrackedService { service, progress })
}

/// The state that the stream, the service and the timer of a connection share. One task polls all three.
#[derive(Default)]
struct ConnectionProgress {
    /// Bytes have arrived since hyper began to wait for a request.
    has_input: AtomicBool,
    /// A request is in flight whose response must be sent even if the client half-closes the connection.
    is_responding: AtomicBool,
    /// A response is in hyper's write buffer, and not flushed yet.
    is_unflushed: AtomicBool,
}

/// A service wrapper that tells [`GracefulStream`] when a request is in flight.
pub struct TrackedService<S> {
    service: S,
    progress: Arc<ConnectionProgress>,
}

impl<S: Service<Request<Incoming>>> Service<Request<Incoming>> for TrackedService<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = TrackedResponse<S::Future>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        // A half-close looks the same as a disconnect, which must cancel a lock request or a profile immediately.
        // The end of a Raft stream is evidence for an election.
        let path = request.uri().path();
        let survives_half_close = request.method().is_safe()
            && !profile::serves_path(path)
            && !path.starts_with(super::RAFT_STREAM_PREFIX);
        self.progress.is_responding.store(survives_half_close, Relaxed);
        TrackedResponse { response: self.service.call(request), progress: self.progress.clone() }
    }
}

pin_project! {
    pub struct TrackedResponse<F> {
        #[pin]
        response: F,
        progress: Arc<ConnectionProgress>,
    }
}

impl<F: Future> Future for TrackedResponse<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let response = ready!(this.response.poll(context));
        this.progress.is_unflushed.store(true, Relaxed);
        this.progress.is_responding.store(false, Relaxed);
        Poll::Ready(response)
    }
}

/// A stream wrapper that keeps responses from being lost when the connection closes.
///
/// `printf 'GET …' | nc` half-closes the connection after the request. hyper then either drops the request, or, with
/// `half_close`, never notices that a watch client has disconnected. So this wrapper reports EOF, but delays it.
pub struct GracefulStream<C> {
    stream: C,
    progress: Arc<ConnectionProgress>,
    /// Limits how long EOF is withheld from hyper. Starts when the client half-closes.
    half_close_timer: Option<Pin<Box<Sleep>>>,
    /// Limits how long input is discarded after shutdown. Starts at the first discarded byte.
    linger_timer: Option<Pin<Box<Sleep>>>,
}

impl<C: AsyncRead + Unpin> AsyncRead for GracefulStream<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let GracefulStream { stream, progress, half_close_timer, .. } = &mut *self;
        if half_close_timer.is_none() {
            let before = buffer.filled().len();
            match ready!(Pin::new(stream).poll_read(context, buffer)) {
                Ok(()) if buffer.filled().len() > before => {
                    progress.has_input.store(true, Relaxed);
                    return Poll::Ready(Ok(()));
                }
                // Like Go, treat a missing TLS `close_notify` as EOF. HTTP's framing reveals a truncated request.
                Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Poll::Ready(Err(error)),
                Ok(()) | Err(_) => {}
            }
        }
        let timer = half_close_timer.get_or_insert_with(|| Box::pin(sleep(HALF_CLOSE_TIMEOUT)));
        if progress.is_responding.load(Relaxed) || progress.is_unflushed.load(Relaxed) {
            ready!(timer.as_mut().poll(context));
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> AsyncWrite for GracefulStream<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    /// hyper calls this once its own buffer is empty.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        if self.progress.is_unflushed.load(Relaxed) {
            self.progress.is_unflushed.store(false, Relaxed);
            if self.half_close_timer.is_some() {
                context.waker().wake_by_ref();
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Shuts down writing, then drains the input. Closing a socket with unread input resets the connection, and a
    /// client that is still sending can lose the response.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let GracefulStream { stream, linger_timer, .. } = &mut *self;
        if linger_timer.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(context))?;
        }
        let mut bytes = [0; 4096];
        while linger_timer.as_mut().is_none_or(|timer| timer.as_mut().poll(context).is_pending()) {
            let mut discarded = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *stream).poll_read(context, &mut discarded) {
                Poll::Ready(Ok(())) if !discarded.filled().is_empty() => {
                    linger_timer.get_or_insert_with(|| Box::pin(sleep(LINGER_TIMEOUT)));
                }
                Poll::Pending if linger_timer.is_some() => return Poll::Pending,
                Poll::Ready(_) | Poll::Pending => break,
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// A timer that starts only when input arrives. hyper's HTTP/1 server has one use for a timer: it starts the header
/// timeout when it begins to wait for a request, and polls it after each incomplete read.
struct FirstByteTimer(Arc<ConnectionProgress>);

impl Timer for FirstByteTimer {
    fn sleep(&self, time: Duration) -> Pin<Box<dyn rt::Sleep>> {
        self.0.has_input.store(false, Relaxed);
        Box::pin(FirstByteSleep { progress: self.0.clone(), time, started_timer: None })
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn rt::Sleep>> {
        self.sleep(deadline.saturating_duration_since(self.now()))
    }
}

struct FirstByteSleep {
    progress: Arc<ConnectionProgress>,
    time: Duration,
    started_timer: Option<Pin<Box<Sleep>>>,
}

impl Future for FirstByteSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let FirstByteSleep { progress, time, started_timer } = &mut *self;
        if !progress.has_input.load(Relaxed) {
            // No waker is needed: the pending read wakes this task when input arrives.
            return Poll::Pending;
        }
        started_timer.get_or_insert_with(|| Box::pin(sleep(*time))).as_mut().poll(context)
    }
}

impl rt::Sleep for FirstByteSleep {}

#[cfg(test)]
mod tests;
