//! Declares a group lost for good, so that its objects are taken over by other groups (home rules 11 to 13).

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use thiserror::Error;

use super::Beyond;
use crate::{ServiceCall, ServiceError};
use nomad_actors::{Context, losses::answers};
use nomad_core::{
    home::{
        GroupName,
        message::{HolderAnswer, HolderRequest, SURVEYED_MAX},
        survey::HomeSurvey,
    },
    model::time::UnixMs,
};

/// How long the group has to answer before it is taken for silent.
const ANSWER_US: u64 = 4_000_000;
/// How long a node may take to say that it is there.
const PING_LIMIT: Duration = Duration::from_secs(1);
/// How long a node may take to count what it holds.
const SURVEY_LIMIT: Duration = Duration::from_secs(5);
/// How long other nodes have to hear that a group is lost, before whoever has declared it is answered.
const TELL_LIMIT: Duration = Duration::from_secs(3);

/// What is left of a group that is lost, or would be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupLoss {
    /// When it was declared lost; `None` = it is not.
    pub since: Option<UnixMs>,
    /// What other nodes have of its objects.
    pub left: HomeSurvey,
    /// How many nodes have counted, and how many were asked.
    pub counted: (usize, usize),
    /// How many nodes have not heard yet that the group is lost. They are told as soon as they answer.
    pub untold: usize,
}

/// Why a group is not declared lost.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LossRefusal {
    /// It is the group of the node that is asked.
    #[error(
        "{group} is the group of this node, so it is not lost; ask a node of another group, or take members out with `nomad leave`"
    )]
    Own {
        /// The group.
        group: GroupName,
    },
    /// It is there.
    #[error(
        "{group} answers, so it is not lost: its objects can be read and changed through any node. To give it up, take its members out \
         with `nomad leave` first"
    )]
    Answers {
        /// The group.
        group: GroupName,
    },
    /// No node has heard of it.
    #[error(
        "no node knows a group {group}, nor any object of it; `nomad locate ID` names the group of an object, and a request that \
         fails names the group that does not answer"
    )]
    Unknown {
        /// The name.
        group: GroupName,
    },
    /// There is no other group.
    #[error("this node knows of no group but its own, and of no object that lives elsewhere")]
    Alone,
    /// It could not be written down.
    #[error("the group is not declared lost: {reason}")]
    NotDeclared {
        /// Why.
        reason: String,
    },
}

impl ServiceCall {
    /// Declares a group lost, or only counts what would be left of it. Once it is declared, its objects are taken over by whichever group
    /// is asked for them first. Done twice it does what it does once.
    ///
    /// # Errors
    /// When the group is not lost, or not known, or it cannot be written down.
    pub async fn adopt_group(
        &mut self,
        group: &GroupName,
        only_counts: bool,
    ) -> Result<GroupLoss, ServiceError> {
        let homes = self.service.writes.homes.clone();
        let own = homes.view.load().group().map(|table| table.name.clone());
        if own.as_deref() == Some(&**group) {
            return Err(LossRefusal::Own { group: Arc::clone(group) }.into());
        }
        let Some(beyond) = homes.beyond.get() else { return Err(LossRefusal::Alone.into()) };
        let since = beyond.losses.book.watch().borrow().since(group);
        let deadline = self.service.kit.clock.monotonic().plus_us(ANSWER_US);
        let deadline = self.cx.deadline.map_or(deadline, |own| own.min(deadline));
        let cx = Context { deadline: Some(deadline), ..self.cx };
        let (answers, (left, counted)) =
            tokio::join!(answers(&beyond.groups, cx, group), survey(beyond, group));
        if since.is_none() && answers {
            return Err(LossRefusal::Answers { group: Arc::clone(group) }.into());
        }
        if since.is_none() && left.is_empty() && !beyond.groups.knows(group) {
            return Err(LossRefusal::Unknown { group: Arc::clone(group) }.into());
        }
        if only_counts {
            return Ok(GroupLoss { since, left, counted, untold: 0 });
        }
        let declared = beyond.losses.declare(group, TELL_LIMIT).await;
        let untold = declared.map_err(|reason| LossRefusal::NotDeclared { reason })?;
        let since = beyond.losses.book.watch().borrow().since(group);
        Ok(GroupLoss { since, left, counted, untold })
    }
}

/// Asks all nodes that answer what they have of a group's objects. Returns how many of how many have counted.
async fn survey(beyond: &Beyond, group: &GroupName) -> (HomeSurvey, (usize, usize)) {
    let roster = Arc::clone(&beyond.holders.roster().borrow());
    let nodes: Vec<_> = roster.all().take(SURVEYED_MAX).collect();
    // To tell nothing is the shortest question.
    let there = nodes.iter().map(async |node| {
        let request = HolderRequest::Losses(Vec::new());
        beyond.holders.ask(*node, request, PING_LIMIT).await.is_ok().then_some(*node)
    });
    let among: Vec<_> = join_all(there).await.into_iter().flatten().collect();
    let asked = among.iter().map(|node| {
        let request = HolderRequest::Survey { group: Arc::clone(group), among: among.clone() };
        beyond.holders.ask(*node, request, SURVEY_LIMIT)
    });
    let (mut left, mut counted) = (HomeSurvey::default(), 0);
    for answer in join_all(asked).await {
        if let Ok(HolderAnswer::Survey(part)) = answer {
            left.add(&part);
            counted += 1;
        }
    }
    (left, (counted, nodes.len()))
}
