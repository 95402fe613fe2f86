//! The `position_updater` actor: drives [`PositionUpdater`], which decides when this node migrates to
//! the group of its cell and when its group's site follows it. `membership` publishes the input and
//! executes the decisions.

use tokio::sync::watch;

use crate::messages::{membership::MembershipMsg, position_updater::PositionUpdaterMsg};
use nomad_core::position::{PositionEvent, PositionOptions, PositionUpdater, Surroundings};
use nomad_runtime::{ActorContext, Address, HandlerResult, Outcome, Worker, driver::Driver};

pub struct PositionUpdaterArgs {
    pub options: PositionOptions,
    pub surroundings: watch::Receiver<Option<Surroundings>>,
    pub membership: Address<MembershipMsg>,
}

pub struct PositionUpdaterActor {
    driver: Driver<PositionUpdater>,
    membership: Address<MembershipMsg>,
}

type PositionCx<'a> = ActorContext<'a, PositionUpdaterMsg>;

impl Worker for PositionUpdaterActor {
    type Msg = PositionUpdaterMsg;
    type Args = PositionUpdaterArgs;

    fn start(args: &PositionUpdaterArgs, cx: &PositionCx<'_>) -> Result<Self, String> {
        let mut driver = Driver::new(cx, PositionUpdater::new(args.options));
        let mut surroundings = args.surroundings.clone();
        // The watch then delivers the current value first.
        surroundings.mark_changed();
        driver.watch(cx, surroundings, PositionUpdaterMsg::SurroundingsChanged);
        Ok(Self { driver, membership: args.membership.clone() })
    }

    fn handle(&mut self, cx: &PositionCx<'_>, message: PositionUpdaterMsg) -> HandlerResult {
        let event = match message {
            PositionUpdaterMsg::SurroundingsChanged(surroundings) => {
                PositionEvent::SurroundingsChanged(surroundings)
            }
            PositionUpdaterMsg::Driver(message) => match self.driver.accept(cx, message) {
                Ok(_) => PositionEvent::Tick,
                Err(outcome) => return Ok(outcome),
            },
        };
        for update in self.driver.step(cx, event, &()) {
            // An update that a restart of `membership` loses is repeated by the next check.
            cx.tell(&self.membership, MembershipMsg::Position(update));
        }
        Ok(Outcome::Done("stepped"))
    }
}
