//! Under which start a process goes on with its data directory (rules 16 and 17), and whether all of that is of one time.

use std::{io, path::Path, sync::Arc};

use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::{
    DataDirError,
    boot_marker::{self, BootMarkerFile, SeqField},
    identity::Identity,
    membership_file::MembershipFile,
    state_file::StateFile,
};
use nomad_actors::starts::{BootHistoryWriter, SharedBootRegistry};
use nomad_core::{
    boot::{BootHistory, BootKind, BootMarker, DurableSeq},
    membership::MembershipHardState,
    model::node_id::NodeId,
};
use nomad_network::Links;
use nomad_ports::{Entropy, MembershipStore};
use nomad_storage::Sequence;

/// What counts the batches of the two databases of a data directory.
#[derive(Debug, Clone, Default)]
pub struct Sequences {
    pub store: Arc<Sequence>,
    pub log: Arc<Sequence>,
}

impl Sequences {
    /// How far this node's state has got.
    pub fn durable_seq(&self) -> DurableSeq {
        DurableSeq { store: self.store.number(), log: self.log.number() }
    }

    fn mirror_to(&self, boot_marker: &BootMarkerFile) -> std::io::Result<()> {
        self.store.observe(boot_marker.seq_writer(SeqField::Store)?);
        self.log.observe(boot_marker.seq_writer(SeqField::Log)?);
        Ok(())
    }
}

/// The start of a process that runs.
#[derive(Debug)]
pub struct Boot {
    /// Its record, as it is on disk.
    pub history: BootHistory,
    /// Set if the same node runs on this machine already.
    pub is_clone: bool,
    /// Where it is written down that the others refuse this node.
    pub refusal: RefusalFile,
    file: StateFile,
    /// Held for as long as the node runs.
    _boot_marker: Option<BootMarkerFile>,
}

/// Remembers that the others refuse this node, for `--rejoin-as-new`.
#[derive(Debug, Clone)]
pub struct RefusalFile(StateFile);

#[derive(Serialize, Deserialize)]
pub(crate) struct Refusal {
    reason: String,
}

impl RefusalFile {
    /// Names the file of this data directory.
    pub fn new(dir: &Path) -> Self {
        Self(StateFile::new(dir, "refused.json"))
    }

    /// Takes what is written there: the reason.
    pub fn take(&self) -> Option<String> {
        let refusal: Option<Refusal> = self.0.load().ok().flatten();
        // One that stays is read again.
        refusal.inspect(|_| drop(std::fs::remove_file(self.0.path()))).map(|refusal| refusal.reason)
    }

    /// Writes the reason down.
    pub fn write(&self, reason: &str) {
        if let Err(error) = self.0.save(&Refusal { reason: reason.to_owned() }) {
            warn!(%error, "that this node is refused cannot be written down");
        }
    }
}

/// Says why a node cannot go on with a data directory, as far as that is known before anything is opened.
///
/// # Errors
/// When its key cannot be read.
pub fn refusal(dir: &Path) -> Result<Option<String>, DataDirError> {
    if let Some(reason) = RefusalFile::new(dir).take() {
        return Ok(Some(reason));
    }
    let node = Identity::load_or_create(dir)?.node;
    let is_clone = matches!(BootMarkerFile::acquire(node), Ok(None));
    Ok(is_clone.then(|| format!("{node} runs on this machine already, with another directory")))
}

/// Keeps the membership, and has the node's starts go with its claim.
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
            self.links.reconnect_all("this node goes on under another claim");
        }
        Ok(())
    }
}

impl Boot {
    /// Begins, before the first batch of the process and before the first link. Store and log are open.
    ///
    /// # Errors
    /// When the directory is a copy, or its parts are of different times.
    pub fn begin(
        dir: &Path,
        (node, incarnation): (NodeId, u64),
        sequences: &Sequences,
        entropy: &dyn Entropy,
    ) -> Result<Self, DataDirError> {
        let file = StateFile::new(dir, "starts.json");
        let io = |source| DataDirError::Io { path: file.path().to_owned(), source };
        let (mut boot_marker, mut recorded, mut is_clone) = (None, None, false);
        match BootMarkerFile::acquire(node) {
            Ok(Some((taken, contents))) => (boot_marker, recorded) = (Some(taken), contents),
            Ok(None) => is_clone = true,
            Err(reason) => {
                info!(%reason, "there is no place for a witness: each restart has to wait for the other members");
            }
        }
        let on_disk = sequences.durable_seq();
        let fresh = || entropy.next_u64().max(1);
        let history = match file.load::<BootHistory>().map_err(io)? {
            // A new claim begins with nothing that it could have lost.
            Some(history) if history.incarnation != incarnation => {
                BootHistory::first(incarnation, fresh(), on_disk)
            }
            None if on_disk == DurableSeq::default() => {
                BootHistory::first(incarnation, fresh(), on_disk)
            }
            // The record has gone, and its node has not.
            None => BootHistory::first(incarnation, fresh(), on_disk).next_boot(fresh(), on_disk),
            Some(history) => {
                check_parts(&history, sequences, dir)?;
                match history.classify(on_disk, recorded) {
                    BootKind::Same => history,
                    BootKind::New => history.next_boot(fresh(), on_disk),
                    BootKind::RolledBack => {
                        warn!(
                            dir = %dir.display(),
                            "the data directory was put back from an older copy: what this node has kept since is not in it. \
                             Members that remember more will not let it take part"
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
            let begun =
                boot_marker.begin(BootMarker { boot: history.boot, durable_seq: on_disk }, dir);
            if let Err(error) = begun.and_then(|()| sequences.mirror_to(boot_marker)) {
                warn!(%error, "the node's witness cannot be written: the next restart has to wait for the other members");
            }
        }
        boot_marker::remove_orphans();
        let refusal = RefusalFile::new(dir);
        Ok(Self { history, is_clone, refusal, file, _boot_marker: boot_marker })
    }
}

impl Boot {
    /// Returns what writes the record from now on.
    pub fn writer(&self) -> BootHistoryWriter {
        let file = self.file.clone();
        Box::new(move |history| file.save(history))
    }
}

/// Looks whether the store and the log are of the same time as the record.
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
