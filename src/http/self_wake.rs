//! Keeps an HTTP/1.1 connection's task from waking itself once for every request.
//!
//! Hyper passes a body through a channel whose two ends are in the same task. Taking a frame wakes the sending end, even
//! if it has nothing more to send. Tokio then polls the whole request again, and wakes an idle thread to do so.
//!
//! Invariant: the only wake-up that is dropped is the one caused by taking the last frame of a body.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use hyper::body::{Body, Frame};

thread_local! {
    /// Tracks the wake-ups that are suppressed while this thread polls a request body for a frame. It is `None` outside
    /// such a poll, and `Some(true)` once a wake-up has been suppressed.
    static HELD_BACK: Cell<Option<bool>> = const { Cell::new(None) };
}

struct FilteredWaker(Waker);

impl Wake for FilteredWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match HELD_BACK.get() {
            Some(_) => HELD_BACK.set(Some(true)),
            None => self.0.wake_by_ref(),
        }
    }
}

/// Polls `connection` with a waker whose wake-ups [`next_frame`] can hold back.
pub(super) fn filtered<F: Future>(mut connection: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut known: Option<(Waker, Waker)> = None;
    poll_fn(move |context| {
        known.take_if(|(outer, _)| !outer.will_wake(context.waker()));
        let (_, waker) = known.get_or_insert_with(|| {
            let outer = context.waker().clone();
            (outer.clone(), Waker::from(Arc::new(FilteredWaker(outer))))
        });
        connection.as_mut().poll(&mut Context::from_waker(waker))
    })
}

/// The next frame of a request's body.
pub(super) fn next_frame<B: Body + Unpin>(
    body: &mut B,
) -> impl Future<Output = Option<Result<Frame<B::Data>, B::Error>>> {
    poll_fn(move |context| {
        HELD_BACK.set(Some(false));
        let frame = Pin::new(&mut *body).poll_frame(context);
        if HELD_BACK.take() == Some(true) && !B::is_end_stream(body) {
            context.waker().wake_by_ref();
        }
        frame
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Poll;

    use bytes::Bytes;

    use super::*;

    /// A test body with this many frames. It wakes the task for each frame, as hyper does.
    struct Frames(usize);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            self.0 -= 1;
            context.waker().wake_by_ref();
            Poll::Ready(Some(Ok(Frame::data(Bytes::new()))))
        }

        fn is_end_stream(&self) -> bool {
            self.0 == 0
        }
    }

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn only_the_wake_up_of_the_last_frame_is_dropped() {
        let wakes = Arc::new(Wakes::default());
        let count = || wakes.0.load(Ordering::Relaxed);
        let request = pin!(async {
            let mut body = Frames(2);
            assert!(next_frame(&mut body).await.is_some());
            assert_eq!(count(), 1);
            assert!(next_frame(&mut body).await.is_some());
            assert_eq!(count(), 1);
            let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
            waker.wake();
            assert_eq!(count(), 2);
        });
        let waker = Waker::from(Arc::clone(&wakes));
        let polled = pin!(filtered(request)).poll(&mut Context::from_waker(&waker));
        assert!(polled.is_ready());
    }
}
