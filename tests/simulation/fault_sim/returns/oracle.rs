//! What the objects may hold, given the responses to their writes and the losses that the manual admits.
//!
//! Each write to an object adds another power of two, so a value is the set of the writes that it includes.

use std::collections::BTreeMap;

use crate::fault_sim::clients::Response;

/// A set of writes to one object, as bits.
pub type Writes = i64;

/// The writes to one object. Further ones would overflow its value.
const WRITES_MAX: u32 = 62;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Deletion {
    #[default]
    None,
    /// A delete has an unknown outcome, or may have been undone in a way that the manual admits.
    Possible,
    /// It is acknowledged, or a read has shown it, since the last check.
    Recent,
    /// A check has seen it in a settled network, so no member has a copy.
    Checked,
}

#[derive(Debug, Default)]
struct History {
    issued: u32,
    /// The writes that were acknowledged, or that a response has shown.
    required: Writes,
    refused: Writes,
    deletion: Deletion,
    /// Until the next check, a required write or a delete may be in the lost-and-found instead.
    may_conflict: bool,
}

/// What a settled network has of an object.
#[derive(Debug, Clone, Copy)]
pub struct Found {
    /// The result of a safe read.
    pub served: Option<Writes>,
    /// The union of the object's values in the lost-and-found.
    pub retained: Writes,
    /// Whether the lost-and-found has a delete of the object.
    pub has_retained_delete: bool,
}

/// A write in flight.
#[derive(Debug, Clone, Copy)]
pub struct Write {
    pub bit: Writes,
    /// The writes that had to be in the object when this one was sent.
    earlier: Writes,
}

#[derive(Debug, Default)]
pub struct Oracle {
    objects: BTreeMap<String, History>,
    /// The objects that transactions write together, with the writes that were torn as admitted.
    pairs: BTreeMap<[String; 2], Writes>,
}

fn list(writes: Writes) -> Vec<u32> {
    (0..WRITES_MAX).filter(|number| writes & (1 << number) != 0).collect()
}

impl Oracle {
    pub fn ids(&self) -> Vec<String> {
        self.objects.keys().cloned().collect()
    }

    /// Returns the ids with a prefix that exist, and that no request may have deleted.
    pub fn existing(&self, prefix: &str) -> Vec<String> {
        let exists = |it: &History| it.required != 0 && it.deletion == Deletion::None;
        let found = self.objects.iter().filter(|(id, it)| id.starts_with(prefix) && exists(it));
        found.map(|(id, _)| id.clone()).collect()
    }

    fn history(&mut self, id: &str) -> &mut History {
        self.objects.entry(id.to_owned()).or_default()
    }

    /// Registers two objects that are only written together.
    pub fn add_pair(&mut self, pair: [String; 2]) {
        self.pairs.entry(pair).or_default();
    }

    /// Returns the next write to an object, unless it has had all.
    pub fn begin_write(&mut self, id: &str) -> Option<Write> {
        let history = self.history(id);
        (history.issued < WRITES_MAX).then(|| {
            history.issued += 1;
            Write { bit: 1 << (history.issued - 1), earlier: history.required }
        })
    }

    /// Records a response, which has the new value if the request returns it.
    pub fn end_write(
        &mut self,
        id: &str,
        write: Write,
        response: &Response<Option<Writes>>,
    ) -> Result<(), String> {
        let history = self.history(id);
        match response {
            Response::Done(value) => {
                history.required |= write.bit | value.unwrap_or(0);
                let missing = value.map_or(0, |value| write.earlier & !value);
                if missing != 0 && !history.may_conflict {
                    let missing = list(missing);
                    return Err(format!("rolled back: an increment of {id} lacks {missing:?}"));
                }
            }
            Response::Refused(_) => history.refused |= write.bit,
            Response::Unknown => {}
        }
        Ok(())
    }

    pub fn end_delete(&mut self, id: &str, response: &Response<()>) {
        let deletion = &mut self.history(id).deletion;
        match (response, *deletion) {
            (Response::Done(()), _) => *deletion = Deletion::Recent,
            (Response::Unknown, Deletion::None) => *deletion = Deletion::Possible,
            _ => {}
        }
    }

    /// Admits that an object has two histories, of which one goes to the lost-and-found.
    pub fn admit_conflict(&mut self, id: &str) {
        self.history(id).may_conflict = true;
    }

    /// Admits that the deletes since the last check are undone, as when two groups merge of which
    /// one still has the object.
    pub fn admit_reappearances(&mut self) {
        let recent = self.objects.values_mut().filter(|it| it.deletion == Deletion::Recent);
        recent.for_each(|history| history.deletion = Deletion::Possible);
    }

    /// Checks all objects, and makes what is served the base of the next check. Returns the number
    /// of objects that have lost a conflict.
    pub fn check(&mut self, found: &BTreeMap<String, Found>) -> Result<usize, String> {
        for (id, history) in &self.objects {
            history.check(id, found[id])?;
        }
        let served = |id: &String| found[id].served.unwrap_or(0);
        for (pair, admitted) in &mut self.pairs {
            let torn = (served(&pair[0]) ^ served(&pair[1])) & !*admitted;
            if torn != 0 && !pair.iter().any(|id| self.objects[id].may_conflict) {
                return Err(format!("torn: only one of {pair:?} has {:?}", list(torn)));
            }
            *admitted |= torn;
        }
        let mut losers = 0;
        for (id, history) in &mut self.objects {
            let is_deleted = history.deletion != Deletion::None && found[id].served.is_none();
            losers += usize::from(!is_deleted && history.required & !served(id) != 0);
            history.required = served(id);
            history.may_conflict = false;
            if is_deleted {
                history.deletion = Deletion::Checked;
            } else if history.deletion == Deletion::Recent {
                history.deletion = Deletion::Possible;
            }
        }
        Ok(losers)
    }
}

impl History {
    fn check(&self, id: &str, found: Found) -> Result<(), String> {
        let served = found.served.unwrap_or(0);
        if served & self.refused != 0 {
            return Err(format!("refused: {id} has the writes {:?}", list(served & self.refused)));
        }
        let missing = self.required & !served;
        match self.deletion {
            Deletion::Recent if self.may_conflict && found.has_retained_delete => Ok(()),
            Deletion::Recent | Deletion::Checked if found.served.is_some() => {
                Err(format!("delete undone: {id} is back"))
            }
            Deletion::None if missing & !found.retained != 0 => {
                let kind = if found.served.is_some() { "rolled back" } else { "wiped" };
                let missing = list(missing & !found.retained);
                Err(format!("{kind}: neither {id} nor the lost-and-found has {missing:?}"))
            }
            Deletion::None if missing != 0 && !self.may_conflict => Err(format!(
                "displaced: {id} had no conflict, but only the lost-and-found has {:?}",
                list(missing)
            )),
            _ => Ok(()),
        }
    }
}
