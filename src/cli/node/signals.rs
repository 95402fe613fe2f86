//! Signal handling. SIGTERM and SIGINT stop the process, as does SIGHUP unless a caller takes it
//! over. SIGUSR1, SIGUSR2 and SIGALRM, which terminate by default, are ignored.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::CliError;

/// The signal streams of a serving process.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// Also stops the process, unless taken over.
    hangup: Option<Signal>,
}

impl Signals {
    /// Installs the handlers.
    pub(crate) fn open() -> Result<Self, CliError> {
        let open = |kind| signal(kind).map_err(CliError::setup("listen for signals"));
        // Dropping the streams does not restore the default action.
        for kind in [SignalKind::user_defined1(), SignalKind::user_defined2(), SignalKind::alarm()]
        {
            let _ = open(kind)?;
        }
        Ok(Self {
            terminate: open(SignalKind::terminate())?,
            interrupt: open(SignalKind::interrupt())?,
            hangup: Some(open(SignalKind::hangup())?),
        })
    }

    /// Hands SIGHUP over to the caller; it no longer stops the process.
    pub(super) fn take_hangup(&mut self) -> Option<Signal> {
        self.hangup.take()
    }

    /// Waits for the next terminating signal, and returns the exit code that a shell would report
    /// for it.
    pub(crate) async fn next(&mut self) -> i32 {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        let kind = tokio::select! {
            _ = self.terminate.recv() => SignalKind::terminate(),
            _ = self.interrupt.recv() => SignalKind::interrupt(),
            _ = hangup => SignalKind::hangup(),
        };
        128 + kind.as_raw_value()
    }
}
