//! Tells a long poll on HTTP/1.1 that its client has closed the connection.
//!
//! A client may close its side and still read the response, so hyper does not read while a request runs, and does not
//! end the request. On HTTP/2, it drops the request of a stream that is reset.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Context,
};

use tokio::io::{AsyncRead, ReadBuf};

/// The state of a connection's input. In the extensions of long polls.
#[derive(Debug, Clone, Default)]
pub struct ClientInput(Arc<State>);

#[derive(Debug, Default)]
struct State {
    is_monitored: AtomicBool,
    has_ended: AtomicBool,
}

/// While it exists, the connection reads ahead.
pub struct InputMonitor(ClientInput);

impl ClientInput {
    pub fn monitor(&self) -> InputMonitor {
        self.0.is_monitored.store(true, Relaxed);
        InputMonitor(self.clone())
    }
}

impl InputMonitor {
    pub fn has_ended(&self) -> bool {
        self.0.0.has_ended.load(Relaxed)
    }
}

impl Drop for InputMonitor {
    fn drop(&mut self) {
        self.0.0.is_monitored.store(false, Relaxed);
    }
}

/// The connection's side of a [`ClientInput`].
#[derive(Default)]
pub(super) struct ReadAhead {
    pub input: ClientInput,
    /// The first byte of a pipelined request.
    byte: Option<u8>,
}

impl ReadAhead {
    /// Reads one byte if the input is monitored, and has the task woken when it ends.
    pub fn poll(&mut self, stream: Pin<&mut impl AsyncRead>, cx: &mut Context<'_>) {
        let State { is_monitored, has_ended } = &*self.input.0;
        if !is_monitored.load(Relaxed) || has_ended.load(Relaxed) || self.byte.is_some() {
            return;
        }
        let mut byte = [0];
        let mut buf = ReadBuf::new(&mut byte);
        if stream.poll_read(cx, &mut buf).is_ready() {
            self.byte = buf.filled().first().copied();
            has_ended.store(self.byte.is_none(), Relaxed);
        }
    }

    /// Returns whether it has put a byte that was read ahead into `buf`.
    pub fn take(&mut self, buf: &mut ReadBuf<'_>) -> bool {
        self.byte.take_if(|_| buf.remaining() > 0).map(|byte| buf.put_slice(&[byte])).is_some()
    }
}
