//! Moves under a speed limit. The model applies those within the allowance as it does any move, and the others not at all.

use super::{
    interfaces::Interface,
    request::{Action, Id, Mode, Move, Operation, Request, Response},
    writer::Writer,
};
use crate::Random;
use nomad_core::world::Position;

pub const SPEED: f64 = 0.1;
/// An object at rest has saved up the distance of two seconds.
const SAVED_MS: u64 = 2_000;
/// That is enough for two such steps, and not for three.
const STEP: f64 = 0.095;

impl Writer {
    /// Sends a jump and three steps, each in a random mode through a random interface. Returns whether the object has a position.
    pub async fn check_speed_limit(&mut self, id: &Id, random: &Random) -> Result<bool, String> {
        self.rest().await?;
        self.pause(SAVED_MS).await;
        let Some(start) = self.model.record(id).position else { return Ok(false) };
        self.client = self.cluster.connect_with_speed_limit();
        for (offset, is_allowed) in [(3.0 * STEP, false), (STEP, true), (0.0, true), (-STEP, false)]
        {
            let action = Action::Move(Move {
                to: Some(Position { y: start.y + offset, ..start }),
                ..Move::default()
            });
            let mode = *random.pick(&[Mode::Fast, Mode::Safe, Mode::Live]).unwrap();
            let mut interfaces = Interface::ALL.to_vec();
            let operations = vec![Operation::new(id.clone(), action)];
            interfaces.retain(|it| !it.is_library() && it.supports(mode, &operations));
            let request = Request {
                has_token: true,
                ..Request::new(*random.pick(&interfaces).unwrap(), mode, operations)
            };
            if is_allowed {
                self.send(&request).await?;
                continue;
            }
            match self.send_unchecked(&request).await {
                Response::Replies(replies) if replies[0].reply.status == 412 => {}
                response => {
                    return Err(format!("wrong reply: a move that is too far has {response:?}"));
                }
            }
        }
        self.switch_to(&self.cluster.writer());
        self.check_at_rest().await.map(|()| true)
    }
}
