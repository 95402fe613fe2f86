//! Runs the parsers of large texts on blocking threads. On the async threads they would delay the actors, and the
//! operations of all clients would time out.

use std::{num::NonZero, sync::LazyLock, thread::available_parallelism};

use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::error::{ApiError, ErrorCode};

/// A text up to this size is parsed on the async thread, in well under a millisecond.
const INLINE_BYTES_MAX: usize = 16 << 10;

/// One permit per larger text that is being parsed: half the cores, and at least two. Admission limits the bytes that wait.
static PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new((available_parallelism().map_or(1, NonZero::get) / 2).max(2)));

/// Runs the parser of a text with `len_bytes`.
pub async fn run<T: Send + 'static>(
    len_bytes: usize,
    parser: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    if len_bytes <= INLINE_BYTES_MAX {
        return parser();
    }
    let on_blocking_thread = async {
        let permit = PERMITS.acquire().await;
        let parsed = spawn_blocking(move || {
            let _permit = permit;
            parser()
        });
        parsed.await
    };
    Box::pin(on_blocking_thread).await.map_err(|error| {
        ApiError::new(ErrorCode::Internal, format!("the parser has failed: {error}"))
    })?
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[tokio::test]
    async fn only_a_large_text_is_parsed_on_another_thread() {
        let parse = |len_bytes| run(len_bytes, || Ok(thread::current().id()));
        assert_eq!(parse(INLINE_BYTES_MAX).await.unwrap(), thread::current().id());
        assert_ne!(parse(INLINE_BYTES_MAX + 1).await.unwrap(), thread::current().id());
    }
}
