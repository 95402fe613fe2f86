//! Awaits a job of the store.

use tokio::sync::oneshot;

use nomad_ports::{
    ObjectStore,
    object_store::{StoreError, StoreJob},
};

/// Submits a job at once, and returns the future of its result.
pub fn submit<T, F>(
    store: &dyn ObjectStore,
    job: F,
) -> impl Future<Output = Result<T, StoreError>> + use<T, F>
where
    T: Send + 'static,
    F: FnOnce(Box<dyn FnOnce(Result<T, StoreError>) + Send>) -> StoreJob,
{
    let (done, result) = oneshot::channel();
    store.submit(job(Box::new(move |result| drop(done.send(result)))));
    async { result.await.unwrap_or(Err(StoreError::Closed)) }
}
