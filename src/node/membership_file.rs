//! The membership state that must survive a crash.

use std::{io, sync::Arc};

use super::state_file::StateFile;
use nomad_core::membership::MembershipHardState;
use nomad_ports::{Files, MembershipStore};

/// The file `membership.json` of a data directory.
#[derive(Debug, Clone)]
pub struct MembershipFile(StateFile);

impl MembershipFile {
    pub fn new(files: &Arc<dyn Files>) -> Self {
        Self(StateFile::new(files, "membership.json"))
    }
}

impl MembershipStore for MembershipFile {
    fn load(&self) -> io::Result<Option<MembershipHardState>> {
        self.0.load()
    }

    fn save(&self, hard_state: &MembershipHardState) -> io::Result<()> {
        self.0.save(hard_state)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use nomad_core::{
        model::time::UnixSecs,
        salvage::{Departure, DepartureCause},
    };

    #[test]
    fn file_round_trips_and_reports_corruption() {
        let dir = tempfile::tempdir().unwrap();
        let file = MembershipFile::new(&nomad_storage::DirFiles::open(dir.path()));
        assert_eq!(file.load().unwrap(), None);
        for incarnation in [1, 7] {
            let hard_state = MembershipHardState {
                incarnation,
                group: Some("group-x".into()),
                since: UnixSecs(incarnation),
                left: (incarnation > 1).then(|| "group-y".into()),
                departures: vec![Departure {
                    incarnation,
                    cause: DepartureCause::Dissolved(UnixSecs(3)),
                }],
            };
            file.save(&hard_state).unwrap();
            assert_eq!(file.load().unwrap(), Some(hard_state));
        }
        for damaged in ["", "{", r#"{"format":2,"claim":1,"home":null}"#] {
            fs::write(dir.path().join("membership.json"), damaged).unwrap();
            let error = file.load().unwrap_err().to_string();
            let names_both = error.contains("membership.json") && error.contains("--rejoin-as-new");
            assert!(names_both, "{error}");
        }
    }
}
