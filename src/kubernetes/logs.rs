//! Copies the output of a Job's containers to the attempt's log while they run.
//!
//! Invariant: a broken log stream resumes after the last line that was copied. To find that line, the worker asks
//! Kubernetes to put a timestamp before each line. The timestamps are not copied to the attempt's log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::Attempt;
use crate::api::{Api, ApiError};
use crate::pods::Pod;

/// Maximum number of container logs that are streamed at once for one Job.
const STREAMS_MAX: usize = 16;
/// Maximum number of distinct kubelet errors that are remembered, so that each is logged only once.
const KUBELET_ERRORS_MAX: usize = 100;
/// Maximum bytes of a log line that are copied at once. A longer line is copied in parts.
const LINE_BYTES: usize = 16 * 1024;
/// How many times the worker tries to read the log of a container that has ended.
const TRIES: u32 = 3;
/// How long the worker waits for a finished Job's remaining output before it reports the outcome.
const FINISH_WAIT: Duration = Duration::from_secs(30);

/// Writes to the attempt's log. Like `tail` with several files, it prints a heading whenever the output switches to
/// another container, or to the worker's own messages.
pub(crate) struct Log<'a> {
    attempt: &'a dyn Attempt,
    last: Mutex<LastWrite>,
    kubelet_errors: Mutex<BTreeSet<String>>,
}

#[derive(Default)]
struct LastWrite {
    source: String,
    note: String,
    is_inside_line: bool,
}

impl<'a> Log<'a> {
    pub(crate) fn new(attempt: &'a dyn Attempt) -> Self {
        Self {
            attempt,
            last: Mutex::default(),
            kubelet_errors: Mutex::default(),
        }
    }

    /// Adds a message from the worker, unless it repeats the previous one.
    pub(crate) fn note(&self, text: &str) {
        if std::mem::replace(&mut self.last.lock().note, text.to_owned()) != text {
            self.write("punctual", format!("{text}\n").as_bytes());
        }
    }

    /// Adds a kubelet's error to the log only once, because the kubelet repeats it each time that a
    /// stream is opened again.
    fn note_kubelet_error(&self, source: &str, error: &str) {
        let mut shown = self.kubelet_errors.lock();
        if !shown.contains(error) {
            self.note(&format!(
                "the kubelet reported an error while it read the output of {source}: {error}"
            ));
            if shown.len() < KUBELET_ERRORS_MAX {
                shown.insert(error.to_owned());
            }
        }
    }

    fn write(&self, source: &str, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let mut last = self.last.lock();
        if last.source != source {
            let start = if last.is_inside_line { "\n" } else { "" };
            self.attempt
                .log(format!("{start}==> {source} <==\n").as_bytes());
            source.clone_into(&mut last.source);
        }
        self.attempt.log(bytes);
        last.is_inside_line = !bytes.ends_with(b"\n");
    }
}

/// How far a container's log has been copied.
#[derive(Default)]
struct Position {
    /// The newest timestamp so far, and the number of lines that had it.
    newest: Option<(Timestamp, u64)>,
    /// The container's restart count when its output was last copied to the end. A higher count means that the
    /// container has restarted since, and may have new output.
    complete: Option<u64>,
    failures: u32,
}

/// Processes one log response from Kubernetes. It strips each line's timestamp, and drops lines that were already
/// copied.
struct Lines<'a> {
    position: &'a mut Position,
    /// Where the previous stream stopped: the newest timestamp, and how many lines with that timestamp were copied.
    /// Lines up to that point are dropped.
    resumes_after: Option<(Timestamp, u64)>,
    buffer: Vec<u8>,
    /// Whether to copy (`true`) or drop the remaining parts of a long line that arrives in parts. `None` between lines.
    keeps_rest: Option<bool>,
}

impl Lines<'_> {
    fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            self.buffer.extend_from_slice(part);
            if part.ends_with(b"\n") || self.buffer.len() > LINE_BYTES {
                output.extend(self.flush());
            }
        }
        output
    }

    fn flush(&mut self) -> Vec<u8> {
        let mut line = std::mem::take(&mut self.buffer);
        let is_whole = line.ends_with(b"\n");
        let keeps = self.keeps_rest.unwrap_or_else(|| match timestamp(&line) {
            Some((at, length)) => {
                line.drain(..length);
                self.is_new(at)
            }
            None => true,
        });
        self.keeps_rest = (!is_whole).then_some(keeps);
        if keeps { line } else { Vec::new() }
    }

    /// Removes and returns the kubelet's error message from the end of a log response, if there is one. A kubelet that
    /// fails after it has sent status 200 appends the error to the output, without a timestamp or a line feed.
    fn take_kubelet_error(&mut self) -> Option<String> {
        let is_error = !self.buffer.is_empty()
            && self.keeps_rest.is_none()
            && timestamp(&self.buffer).is_none();
        is_error.then(|| String::from_utf8_lossy(&std::mem::take(&mut self.buffer)).into_owned())
    }

    fn is_new(&mut self, at: Timestamp) -> bool {
        match &mut self.resumes_after {
            Some((last, _)) if at < *last => return false,
            Some((last, count)) if at == *last && *count > 0 => {
                *count -= 1;
                return false;
            }
            // After the first new line, stop dropping lines. Standard output and standard error
            // interleave, so a later line can have an earlier timestamp.
            other => *other = None,
        }
        match &mut self.position.newest {
            Some((newest, count)) if at <= *newest => *count += u64::from(at == *newest),
            newest => *newest = Some((at, 1)),
        }
        true
    }
}

/// Parses the timestamp at the start of `line`. Also returns its length in bytes, including the space after it.
fn timestamp(line: &[u8]) -> Option<(Timestamp, usize)> {
    let end = line.iter().take(40).position(|byte| *byte == b' ')?;
    let at = std::str::from_utf8(&line[..end]).ok()?.parse().ok()?;
    Some((at, end + 1))
}

/// The log streams of one Job. They advance only inside [`PodLogs::during`] and [`PodLogs::finish`].
pub(crate) struct PodLogs<'a> {
    api: &'a Api,
    namespace: &'a str,
    log: &'a Log<'a>,
    /// How far each container's log has been copied, keyed by `pod/container`. The value is `None` while the
    /// container's log is being streamed, because the stream then holds the `Position`.
    positions: BTreeMap<String, Option<Position>>,
    streams: FuturesUnordered<BoxFuture<'a, (String, Position)>>,
}

impl<'a> PodLogs<'a> {
    pub(crate) fn new(api: &'a Api, namespace: &'a str, log: &'a Log<'a>) -> Self {
        Self {
            api,
            namespace,
            log,
            positions: BTreeMap::new(),
            streams: FuturesUnordered::new(),
        }
    }

    /// Copies output until `task` ends.
    pub(crate) async fn during<T>(&mut self, task: impl Future<Output = T>) -> T {
        let mut task = std::pin::pin!(task);
        loop {
            tokio::select! {
                biased;
                result = &mut task => return result,
                Some((source, position)) = self.streams.next() => {
                    self.positions.insert(source, Some(position));
                }
            }
        }
    }

    /// Opens a log stream for each container that may have output that is not copied yet.
    pub(crate) fn follow(&mut self, pods: &[Pod]) {
        self.open_streams(pods, false);
    }

    /// Copies the remaining output of a finished Job.
    pub(crate) async fn finish(&mut self, pods: &[Pod]) {
        let log = self.log;
        let all = async {
            self.open_streams(pods, true);
            while let Some((source, position)) = self.streams.next().await {
                self.positions.insert(source, Some(position));
                self.open_streams(pods, true);
            }
        };
        if timeout(FINISH_WAIT, all).await.is_err() {
            log.note("the rest of the output did not arrive in time");
        }
    }

    fn open_streams(&mut self, pods: &[Pod], has_job_ended: bool) {
        let mut pods = Vec::from_iter(pods);
        pods.sort_by_key(|pod| &pod.created_at);
        for pod in pods {
            for container in &pod.containers {
                let source = format!("{}/{}", pod.name, container.name);
                let (restarts, is_running) =
                    (container.restarts, container.is_running && !has_job_ended);
                let has_space = self.streams.len() < STREAMS_MAX;
                let slot = self.positions.entry(source.clone());
                let slot = slot.or_insert_with(|| Some(Position::default()));
                let Some(mut position) =
                    slot.take_if(|it| has_space && it.complete < Some(restarts))
                else {
                    continue;
                };
                let (api, log) = (self.api, self.log);
                let path = format!(
                    "/api/v1/namespaces/{}/pods/{}/log?container={}&timestamps=true",
                    self.namespace, pod.name, container.name
                );
                self.streams.push(Box::pin(async move {
                    sleep(Duration::from_secs(position.failures.into()).min(FINISH_WAIT)).await;
                    if position.complete < restarts.checked_sub(1) {
                        // Copy the output from before the container's last restart. Ignore errors, because Kubernetes
                        // may have removed that output.
                        let path = format!("{path}&previous=true");
                        let _gone = copy(api, &path, &mut position, (log, &source)).await;
                    }
                    let path = format!("{path}&follow=true");
                    match copy(api, &path, &mut position, (log, &source)).await {
                        Ok(()) => position.failures = 0,
                        Err(error) => {
                            log.note(&format!("the output of {source} cannot be read: {error}"));
                            position.failures += 1;
                        }
                    }
                    // Treat the log as complete only if the container has ended. A proxy or the node can close the
                    // stream of a running container too.
                    if !is_running && !(1..TRIES).contains(&position.failures) {
                        position.complete = Some(restarts);
                    }
                    (source, position)
                }));
            }
        }
    }
}

async fn copy(
    api: &Api,
    path: &str,
    position: &mut Position,
    (log, source): (&Log<'_>, &str),
) -> Result<(), ApiError> {
    let since = position.newest.map_or_else(String::new, |(at, _)| {
        format!("&sinceTime={}", at.strftime("%Y-%m-%dT%H:%M:%SZ"))
    });
    let mut body = match api.stream(&format!("{path}{since}")).await {
        // The pod has been deleted.
        Err(error) if error.status == Some(404) => return Ok(()),
        body => body?,
    };
    let mut lines = Lines {
        resumes_after: position.newest,
        position,
        buffer: Vec::new(),
        keeps_rest: None,
    };
    while let Some(chunk) = body.next().await {
        log.write(source, &lines.push(&chunk?));
    }
    if let Some(error) = lines.take_kubelet_error() {
        log.note_kubelet_error(source, &error);
    }
    log.write(source, &lines.flush());
    Ok(())
}
