//! Rollback and clone detection at startup: determines the boot that the process runs under (rules
//! 16 and 17), and checks that the parts of the data directory are consistent.

use std::{io, path::Path, sync::Arc};

use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::{
    DataDirError,
    identity::Identity,
    membership_file::MembershipFile,
    ports::{BootMarkers, LockedMarker, NodePorts},
    state_file::StateFile,
};
use nomad_actors::handles::boot_registry::{BootHistoryWriter, SharedBootRegistry};
use nomad_core::{
    boot::{BootHistory, BootKind, BootMarker, DurableSeq},
    membership::MembershipHardState,
    model::node_id::NodeId,
};
use nomad_network::Links;
use nomad_ports::{Entropy, Files, MembershipStore};
use nomad_storage::Sequence;

/// The batch counters of the two databases in a data directory.
#[derive(Debug, Clone, Default)]
pub struct Sequences {
    pub store: Arc<Sequence>,
    pub log: Arc<Sequence>,
}

impl Sequences {
    /// Returns the sequence numbers of the last durable batches.
    pub fn durable_seq(&self) -> DurableSeq {
        DurableSeq { store: self.store.number(), log: self.log.number() }
    }
}

/// The boot of the running process.
#[derive(Debug)]
pub struct Boot {
    /// The history as persisted in `starts.json`.
    pub history: BootHistory,
    /// Whether the same node is already running on this machine.
    pub is_clone: bool,
    pub refusal: RefusalFile,
    file: StateFile,
    /// Holds the marker's lock while the node runs.
    _boot_marker: Option<Box<dyn LockedMarker>>,
}

/// The file `refused.json`: records that the other members refuse this node, for `--rejoin-as-new`.
#[derive(Debug, Clone)]
pub struct RefusalFile(StateFile);

#[derive(Serialize, Deserialize)]
pub(crate) struct Refusal {
    reason: String,
}

impl RefusalFile {
    pub fn new(files: &Arc<dyn Files>) -> Self {
        Self(StateFile::new(files, "refused.json"))
    }

    /// Returns the recorded reason and removes the file.
    pub fn take(&self) -> Option<String> {
        let refusal: Option<Refusal> = self.0.load().ok().flatten();
        // If the removal fails, the file is just read again next time.
        refusal.inspect(|_| drop(self.0.remove())).map(|refusal| refusal.reason)
    }

    /// Records the reason. A failure is only logged.
    pub fn write(&self, reason: &str) {
        if let Err(error) = self.0.save(&Refusal { reason: reason.to_owned() }) {
            warn!(%error, "cannot record in refused.json that this node is refused");
        }
    }
}

/// Returns the reason why the node cannot continue with a data directory, if one is known before
/// the databases are opened. Fails if the node's key is unreadable.
pub fn refusal(ports: &NodePorts) -> Result<Option<String>, DataDirError> {
    if let Some(reason) = RefusalFile::new(&ports.files).take() {
        return Ok(Some(reason));
    }
    let node = Identity::load_or_create(&*ports.files, &*ports.entropy)?.node;
    let is_clone = matches!(ports.boot_markers.acquire(node), Ok(None));
    Ok(is_clone
        .then(|| format!("{node} is already running on this machine with another data directory")))
}

/// Persists the membership state, and switches the boot history when the incarnation changes.
pub struct IncarnationStore {
    pub file: MembershipFile,
    pub boots: Arc<SharedBootRegistry>,
    pub links: Arc<Links>,
}

impl MembershipStore for IncarnationStore {
    fn load(&self) -> io::Result<Option<MembershipHardState>> {
        self.file.load()
    }

    fn save(&self, hard_state: &MembershipHardState) -> io::Result<()> {
        self.file.save(hard_state)?;
        if self.boots.switch_incarnation(hard_state.incarnation)? {
            self.links.reconnect_all("this node has a new incarnation");
        }
        Ok(())
    }
}

impl Boot {
    /// Determines and persists the boot. Call it after opening the store and the log, and before
    /// the first batch or link.
    ///
    /// # Errors
    /// Fails if `starts.json` cannot be read or written, or if the parts of the directory date from
    /// different times.
    pub fn begin(
        (files, markers): (&Arc<dyn Files>, &dyn BootMarkers),
        (node, incarnation): (NodeId, u64),
        sequences: &Sequences,
        entropy: &dyn Entropy,
    ) -> Result<Self, DataDirError> {
        let (dir, file) = (files.dir(), StateFile::new(files, "starts.json"));
        let io = |source| DataDirError::Io { path: file.path(), source };
        let (mut boot_marker, mut recorded, mut is_clone) = (None, None, false);
        match markers.acquire(node) {
            Ok(Some((taken, contents))) => (boot_marker, recorded) = (Some(taken), contents),
            Ok(None) => is_clone = true,
            Err(reason) => {
                info!(%reason, "cannot create a boot marker: every restart must wait for the other members");
            }
        }
        let on_disk = sequences.durable_seq();
        let fresh = || entropy.next_u64().max(1);
        let history = match file.load::<BootHistory>().map_err(io)? {
            // A new incarnation has no earlier state that it could have lost.
            Some(history) if history.incarnation != incarnation => {
                BootHistory::first(incarnation, fresh(), on_disk)
            }
            None if on_disk == DurableSeq::default() => {
                BootHistory::first(incarnation, fresh(), on_disk)
            }
            // The history is missing although the node has state.
            None => BootHistory::first(incarnation, fresh(), on_disk).next_boot(fresh(), on_disk),
            Some(history) => {
                check_parts(&history, sequences, dir)?;
                match history.classify(on_disk, recorded) {
                    BootKind::Same => history,
                    BootKind::New => history.next_boot(fresh(), on_disk),
                    BootKind::RolledBack => {
                        warn!(
                            dir = %dir.display(),
                            "the data directory was restored from an older copy and lacks this node's later \
                             writes. Members that know of a later state will refuse this node"
                        );
                        history.next_boot(fresh(), on_disk)
                    }
                }
            }
        };
        file.save(&history).map_err(io)?;
        sequences.store.begin(history.boot);
        sequences.log.begin(history.boot);
        if let Some(boot_marker) = &boot_marker {
            let marker = BootMarker { boot: history.boot, durable_seq: on_disk };
            if let Err(error) = boot_marker.follow(marker, dir, sequences) {
                warn!(%error, "cannot write the boot marker: the next restart must wait for the other members");
            }
        }
        let refusal = RefusalFile::new(files);
        Ok(Self { history, is_clone, refusal, file, _boot_marker: boot_marker })
    }
}

impl Boot {
    /// Returns the callback that persists later changes of the history.
    pub fn writer(&self) -> BootHistoryWriter {
        let file = self.file.clone();
        Box::new(move |history| file.save(history))
    }
}

/// Checks that the store and the log are consistent with the boot history.
fn check_parts(
    history: &BootHistory,
    sequences: &Sequences,
    dir: &Path,
) -> Result<(), DataDirError> {
    let Sequences { store, log } = sequences;
    let (boot, number) = (store.boot(), store.number());
    let parts = [
        ("store", history.is_consistent_with(boot, number, |durable_seq| durable_seq.store)),
        (
            "group",
            history.is_consistent_with(log.boot(), log.number(), |durable_seq| durable_seq.log),
        ),
    ];
    match parts.iter().find(|(_, fits)| !fits) {
        None => Ok(()),
        Some((part, _)) => Err(DataDirError::Mixed { dir: dir.to_owned(), part }),
    }
}
