//! Limits the TLS handshakes in progress, and so the memory that their buffers take.
//!
//! A connection over the limit waits for its turn and has no buffers yet. One client address gets
//! only a part of the slots, and a slow handshake loses its slot when there is no free one, so that
//! stalled handshakes do not keep other clients out.

use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::admission::client_address;

/// Maximum handshakes in progress.
const HANDSHAKES_MAX: usize = 1_024;
/// Maximum handshakes in progress for one client address.
const CLIENT_HANDSHAKES_MAX: usize = 256;
/// How long a handshake may hold a slot while there is no free one.
const CONTENDED_TIMEOUT: Duration = Duration::from_secs(1);

/// The handshake slots shared by a set of listeners.
pub(super) struct HandshakeSlots {
    all: Semaphore,
    client_max: usize,
    /// The slots of each client that has a handshake waiting or in progress.
    clients: Mutex<HashMap<IpAddr, Arc<Semaphore>>>,
}

impl Default for HandshakeSlots {
    fn default() -> Self {
        Self::new(HANDSHAKES_MAX, CLIENT_HANDSHAKES_MAX)
    }
}

impl HandshakeSlots {
    fn new(max: usize, client_max: usize) -> Self {
        Self { all: Semaphore::new(max), client_max, clients: Mutex::default() }
    }

    /// Runs a handshake once it has a slot. Returns `None` if it has lost the slot.
    pub async fn run<T>(&self, address: IpAddr, handshake: impl Future<Output = T>) -> Option<T> {
        let client = ClientEntry::new(self, client_address(address));
        let own = client.semaphore.as_ref()?;
        let _slots = (own.acquire().await.ok()?, self.all.acquire().await.ok()?);
        let mut handshake = std::pin::pin!(handshake);
        loop {
            if let Ok(result) = tokio::time::timeout(CONTENDED_TIMEOUT, &mut handshake).await {
                return Some(result);
            }
            if own.available_permits() == 0 || self.all.available_permits() == 0 {
                return None;
            }
        }
    }
}

/// A use of a client's entry. The last one removes it.
struct ClientEntry<'a> {
    slots: &'a HandshakeSlots,
    client: IpAddr,
    /// `None` only during the drop.
    semaphore: Option<Arc<Semaphore>>,
}

impl<'a> ClientEntry<'a> {
    fn new(slots: &'a HandshakeSlots, client: IpAddr) -> Self {
        let create = || Arc::new(Semaphore::new(slots.client_max));
        let semaphore = Arc::clone(slots.clients.lock().entry(client).or_insert_with(create));
        Self { slots, client, semaphore: Some(semaphore) }
    }
}

impl Drop for ClientEntry<'_> {
    fn drop(&mut self) {
        let mut clients = self.slots.clients.lock();
        self.semaphore = None;
        if clients.get(&self.client).is_some_and(|entry| Arc::strong_count(entry) == 1) {
            clients.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, net::Ipv4Addr};

    use futures::{FutureExt as _, future::join_all};

    use super::*;

    fn client(number: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, number).into()
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_handshakes_of_one_client_do_not_delay_another() {
        let slots = HandshakeSlots::new(4, 2);
        let mut stalled = join_all((0..10).map(|_| slots.run(client(1), pending::<()>())));
        assert!((&mut stalled).now_or_never().is_none());
        assert_eq!(slots.all.available_permits(), 2);
        assert_eq!(slots.run(client(2), async { 7 }).now_or_never(), Some(Some(7)));
        drop(stalled);
        assert!(slots.clients.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_handshake_loses_its_slot_only_if_none_is_free() {
        let slots = HandshakeSlots::new(2, 2);
        let slow = || tokio::time::sleep(5 * CONTENDED_TIMEOUT);
        assert_eq!(slots.run(client(1), slow()).await, Some(()));
        let (first, second, waiting) = tokio::join!(
            slots.run(client(1), slow()),
            slots.run(client(2), slow()),
            slots.run(client(3), async {}),
        );
        assert_eq!((first.and(second), waiting), (None, Some(())));
    }
}
