//! Values of every size across groups: those published within a batch and those published by
//! themselves.

use bytes::Bytes;
use futures::future::join_all;

use crate::{
    network::homes::{clients, get, network, object_path, put_with_retry},
    support::{cluster::CONVERGE_TIMEOUT, eventually, unique},
};

/// The defaults of `overlay.inlineBytes` and `node.storage.maxObjectBytes`.
const INLINE: usize = 64 << 10;
const MAX: usize = 4 << 20;
const SIZES: [usize; 7] = [1, 1 << 10, INLINE - 1, INLINE, INLINE + 1, 1 << 20, MAX];

/// Returns a value of `size` bytes with a random prefix.
fn value(size: usize) -> Bytes {
    let seed: [u8; 16] = rand::random();
    seed.into_iter().cycle().take(size).collect()
}

/// Goal: a value of any accepted size can be read and changed through another group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_all_value_sizes_work_across_groups() {
    if crate::support::skip_long() {
        return;
    }
    let cluster = network().await;
    let clients = clients(&cluster);
    let (here, there) = (&clients[0], &clients[1]);
    let reads = async |id: &str, wanted: &Bytes, size: usize| {
        for http in [here, there] {
            for mode in ["safe", "fast", "parallel"] {
                let what = format!("{id} is read, {mode}");
                eventually(&what, CONVERGE_TIMEOUT, async || {
                    let read = get(http, id, mode).await;
                    // A copy may be stale, but never truncated.
                    assert!(read.status != 200 || [1, size].contains(&read.body.len()), "{what}");
                    (read.status == 200 && read.body == *wanted).then_some(())
                })
                .await;
            }
        }
    };
    for mode in ["safe", "fast"] {
        let all = SIZES.map(async |size| {
            let id = unique(&format!("size-{size}-{mode}"));
            let (first, second) = (value(size), value(size));
            put_with_retry(here, &id, &first, mode, ("if-none-match", "*")).await.expect(201);
            reads(&id, &first, size).await;
            put_with_retry(there, &id, &second, mode, ("if-match", "*")).await.expect(204);
            reads(&id, &second, size).await;
            // From long to short, and back.
            put_with_retry(there, &id, b"x", mode, ("if-match", "*")).await.expect(204);
            reads(&id, &Bytes::from_static(b"x"), size).await;
            put_with_retry(there, &id, &first, mode, ("if-match", "*")).await.expect(204);
            reads(&id, &first, size).await;
        });
        join_all(all).await;
        let id = unique("too-long");
        let refused =
            there.call("PUT", &object_path(&id)).header("nomad-mode", mode).body(value(MAX + 1));
        refused.send().await.expect(413);
    }
}
