//! Under which start a process goes on with its data directory (rules 16 and 17), and whether all of that is of one time.

use std::{io, path::Path, sync::Arc};

use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::{
    DataDirError,
    identity::Identity,
    membership_file::MembershipFile,
    record_file::RecordFile,
    witness::{self, MarkOf, WitnessFile},
};
use nomad_actors::starts::{RecordWriter, StartBook};
use nomad_core::{
    group::{
        membership::Durable,
        starts::{Beginning, Marks, OwnStarts, Witness},
    },
    model::node_id::NodeId,
};
use nomad_network::Links;
use nomad_ports::{DurableState, Entropy};
use nomad_storage::Sequence;

/// What counts the batches of the two databases of a data directory.
#[derive(Debug, Clone, Default)]
pub struct Sequences {
    pub store: Arc<Sequence>,
    pub log: Arc<Sequence>,
}

impl Sequences {
    /// How far this node's state has got.
    pub fn marks(&self) -> Marks {
        Marks { kept: self.store.number(), logged: self.log.number() }
    }

    fn tell(&self, witness: &WitnessFile) -> std::io::Result<()> {
        self.store.follow(witness.follower(MarkOf::Store)?);
        self.log.follow(witness.follower(MarkOf::Log)?);
        Ok(())
    }
}

/// The start of a process that runs.
#[derive(Debug)]
pub struct OwnStart {
    /// Its record, as it is on disk.
    pub own: OwnStarts,
    /// Set if the same node runs on this machine already.
    pub is_copy: bool,
    /// Where it is written down that the others refuse this node.
    pub refusal: RefusalFile,
    file: RecordFile,
    /// Held for as long as the node runs.
    _witness: Option<WitnessFile>,
}

/// Remembers that the others refuse this node, for `--rejoin-as-new`.
#[derive(Debug, Clone)]
pub struct RefusalFile(RecordFile);

#[derive(Serialize, Deserialize)]
pub(crate) struct Refusal {
    reason: String,
}

impl RefusalFile {
    /// Names the file of this data directory.
    pub fn of(dir: &Path) -> Self {
        Self(RecordFile::of(dir, "refused.json"))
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
    if let Some(reason) = RefusalFile::of(dir).take() {
        return Ok(Some(reason));
    }
    let node = Identity::load_or_make(dir)?.node;
    let is_copy = matches!(WitnessFile::take(node), Ok(None));
    Ok(is_copy.then(|| format!("{node} runs on this machine already, with another directory")))
}

/// Keeps the membership, and has the node's starts go with its claim.
pub struct ClaimKeeper {
    pub file: MembershipFile,
    pub starts: Arc<StartBook>,
    pub links: Arc<Links>,
}

impl DurableState for ClaimKeeper {
    fn load(&self) -> io::Result<Option<Durable>> {
        self.file.load()
    }

    fn save(&self, durable: &Durable) -> io::Result<()> {
        self.file.save(durable)?;
        if self.starts.move_to(durable.claim)? {
            self.links.renew("this node goes on under another claim");
        }
        Ok(())
    }
}

impl OwnStart {
    /// Begins, before the first batch of the process and before the first link. Store and log are open.
    ///
    /// # Errors
    /// When the directory is a copy, or its parts are of different times.
    pub fn begin(
        dir: &Path,
        (node, claim): (NodeId, u64),
        sequences: &Sequences,
        entropy: &dyn Entropy,
    ) -> Result<Self, DataDirError> {
        let file = RecordFile::of(dir, "starts.json");
        let io = |source| DataDirError::Io { path: file.path().to_owned(), source };
        let (mut witness, mut said, mut is_copy) = (None, None, false);
        match WitnessFile::take(node) {
            Ok(Some((taken, says))) => (witness, said) = (Some(taken), says),
            Ok(None) => is_copy = true,
            Err(reason) => {
                info!(%reason, "there is no place for a witness: each restart has to wait for the other members");
            }
        }
        let on_disk = sequences.marks();
        let fresh = || entropy.next_u64().max(1);
        let own = match file.load::<OwnStarts>().map_err(io)? {
            // A new claim begins with nothing that it could have lost.
            Some(own) if own.claim != claim => OwnStarts::first(claim, fresh(), on_disk),
            None if on_disk == Marks::default() => OwnStarts::first(claim, fresh(), on_disk),
            // The record has gone, and its node has not.
            None => OwnStarts::first(claim, fresh(), on_disk).anew(fresh(), on_disk),
            Some(own) => {
                check_parts(&own, sequences, dir)?;
                match own.begin(on_disk, said) {
                    Beginning::Same => own,
                    Beginning::Anew => own.anew(fresh(), on_disk),
                    Beginning::PutBack => {
                        warn!(
                            dir = %dir.display(),
                            "the data directory was put back from an older copy: what this node has kept since is not in it. \
                             Members that remember more will not let it take part"
                        );
                        own.anew(fresh(), on_disk)
                    }
                }
            }
        };
        file.save(&own).map_err(io)?;
        sequences.store.begin(own.start);
        sequences.log.begin(own.start);
        if let Some(witness) = &witness {
            let begun = witness.begin(Witness { start: own.start, marks: on_disk }, dir);
            if let Err(error) = begun.and_then(|()| sequences.tell(witness)) {
                warn!(%error, "the node's witness cannot be written: the next restart has to wait for the other members");
            }
        }
        witness::clear();
        let refusal = RefusalFile::of(dir);
        Ok(Self { own, is_copy, refusal, file, _witness: witness })
    }
}

impl OwnStart {
    /// Returns what writes the record from now on.
    pub fn writer(&self) -> RecordWriter {
        let file = self.file.clone();
        Box::new(move |own| file.save(own))
    }
}

/// Looks whether the store and the log are of the same time as the record.
fn check_parts(own: &OwnStarts, sequences: &Sequences, dir: &Path) -> Result<(), DataDirError> {
    let Sequences { store, log } = sequences;
    let (start, number) = (store.start(), store.number());
    let parts = [
        ("store", own.fits(start, number, |marks| marks.kept)),
        ("group", own.fits(log.start(), log.number(), |marks| marks.logged)),
    ];
    match parts.iter().find(|(_, fits)| !fits) {
        None => Ok(()),
        Some((part, _)) => Err(DataDirError::Mixed { dir: dir.to_owned(), part }),
    }
}
