//! Endpoints that show and steer the balancing of the groups.

use serde::Serialize;

use crate::{
    backend::Call,
    balance::{LoadStatus, PlanStatus},
    error::{ApiError, ErrorCode},
    rest::{
        parsing::json::{JsonFields, shorten},
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_config::NetworkConfig;
use nomad_core::balance::{BALANCED_GROUPS_MAX, BalanceMode, BalanceState, balanced_groups};
use nomad_service::BalanceReport;

/// The plan by which objects are spread over the groups, and its progress.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct Balance {
    /// Which objects are spread: `off`, `positions` or `all`.
    mode: &'static str,
    /// Whether the plan stays as it is, and no object is transferred for it.
    paused: bool,
    /// `even`, `uneven`, `below-floor`, `measuring`, `changing`, `unreachable`, `too-few-groups`,
    /// `too-many-groups`, `paused`, `off` or `standalone`.
    state: &'static str,
    /// What the state means, and what to do about it.
    reason: String,
    /// The live groups, by name.
    groups: Vec<BalancedGroup>,
    /// Objects that get too many operations for any plan to spread them.
    hot: Vec<HotObject>,
}

/// A group's part of the plan, and its load.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BalancedGroup {
    /// The group's name.
    name: String,
    /// Its label, `node.group.name`.
    label: Option<String>,
    plan: Option<PlanStatus>,
    load: Option<LoadStatus>,
}

/// An object that alone gets half of a group's fair part of the operations.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct HotObject {
    /// The object's id.
    id: String,
    /// Its home.
    group: String,
    /// Its writes and moves per second.
    operations: u64,
}

/// The settings to change. One that is omitted stays.
#[derive(Debug)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct NewBalance {
    /// `off`, `positions` or `all`. With `off`, the objects return to the cells of the groups' own sites.
    #[cfg_attr(test, schema(value_type = Option<String>, pattern = "^(off|positions|all)$"))]
    mode: Option<BalanceMode>,
    /// Whether to keep the plan as it is, and transfer no object for it.
    paused: Option<bool>,
}

fn reason(report: &BalanceReport, config: &NetworkConfig) -> String {
    let misplaced: u64 = report.loads.values().map(|load| load.misplaced).sum();
    match &report.assessment.state {
        BalanceState::Standalone => {
            "there is only one group; start more nodes than node.maxPeers to get another".to_owned()
        }
        BalanceState::Off => "balancing is off; `nomad balance all` turns it on".to_owned(),
        BalanceState::Paused => "balancing is paused; `nomad balance resume` continues".to_owned(),
        BalanceState::TooFewGroups => "fewer than two groups can take objects from others: they \
            need a member for each replica, and no position, or else node.group.pinned: false"
            .to_owned(),
        BalanceState::TooManyGroups => {
            format!("at most {BALANCED_GROUPS_MAX} groups are balanced; pin the others")
        }
        BalanceState::Unreachable(group) => {
            format!("no plan is made while {group} does not answer")
        }
        BalanceState::Changing => {
            "no plan is made while a group joins or ends, or a lost one is replaced; `nomad groups` shows the progress".to_owned()
        }
        BalanceState::Measuring(group) => format!("{group} has not reported its load yet"),
        BalanceState::BelowFloor => format!(
            "no group has {} objects (network.balanceObjects) or {} operations a second \
             (network.balanceOperations)",
            config.balance_objects, config.balance_operations
        ),
        BalanceState::Uneven if misplaced > 0 => {
            format!("about {misplaced} objects are still to be transferred")
        }
        BalanceState::Even | BalanceState::Uneven if has_unmovable_objects(report) => {
            "objects without a position stay where they are; `nomad balance all` spreads them too".to_owned()
        }
        BalanceState::Even => "no group has much more than its fair part".to_owned(),
        BalanceState::Uneven => format!(
            "a new plan is made if this lasts {} (network.balanceAfter), and if one would help",
            humantime::format_duration(config.balance_after)
        ),
    }
}

/// Returns whether objects without a position alone overload a group, and the mode leaves them there.
fn has_unmovable_objects(BalanceReport { network, loads, .. }: &BalanceReport) -> bool {
    let Some(table) = &network.table else { return false };
    let loads = || balanced_groups(table).filter_map(|(group, _)| loads.get(group));
    let mean = loads().map(|load| load.objects).sum::<u64>() / loads().count().max(1) as u64;
    table.header.balance.mode == BalanceMode::Positions && loads().any(|it| it.unpositioned > mean)
}

/// Returns the plan, each group's load, and why objects move or do not.
#[cfg_attr(test, utoipa::path(
    get, path = "/nomad/v1/balance", operation_id = "balance", tag = "node",
    responses((status = 200, description = "The state of balancing", body = Balance))
))]
pub async fn get(call: &mut Call, _: &RestRequest) -> RestResult {
    let floor = call.backend().config.network.balance_floor();
    let report = call.admin().balance_report(floor).await;
    let config = &call.backend().config.network;
    let BalanceReport { network, loads, assessment } = &report;
    let table = network.table.as_deref();
    let listed = table.into_iter().flat_map(|table| table.live_groups()).map(|(group, _)| group);
    let groups =
        listed.chain(loads.keys().filter(|_| table.is_none())).map(|group| BalancedGroup {
            name: group.to_string(),
            label: table.and_then(|it| it.entry(group)?.info.as_ref()?.profile.label.clone()),
            plan: PlanStatus::of(group, network),
            load: loads.get(group).map(|load| LoadStatus::of(group, load, assessment)),
        });
    let hot =
        assessment.hot.iter().filter(|(_, id, _)| call.access().is_none_or(|it| it.may_locate(id)));
    let hot = hot.map(|(group, id, operations)| HotObject {
        id: id.to_string(),
        group: group.to_string(),
        operations: *operations,
    });
    Ok(response::ok(&Balance {
        mode: table.map_or(config.balance, |table| table.header.balance.mode).as_str(),
        paused: table.is_some_and(|table| table.header.balance.is_paused),
        state: assessment.state.as_str(),
        reason: reason(&report, config),
        groups: groups.collect(),
        hot: hot.collect(),
    }))
}

/// Changes the mode of balancing, or pauses it, for the whole network.
#[cfg_attr(test, utoipa::path(
    put, path = "/nomad/v1/balance", operation_id = "setBalance", tag = "node",
    request_body = NewBalance,
    responses(
        (status = 200, description = "The new state of balancing", body = Balance),
        (status = 400), (status = 412), (status = 415), (status = 503)
    )
))]
pub async fn set(call: &mut Call, request: &RestRequest) -> RestResult {
    let body = request.body()?;
    let json_fields = JsonFields::read(&body)?;
    json_fields.refuse_unknown(&["mode", "paused"])?;
    let parse = |text: &str| {
        let detail = || format!("mode is {:?}, but must be off, positions or all", shorten(text));
        text.parse().map_err(|_| ApiError::invalid("mode", detail()))
    };
    let mode = json_fields.text("mode")?.map(parse).transpose()?;
    let new = NewBalance { mode, paused: json_fields.flag("paused")? };
    if !call.backend().service.view.load().is_federated() {
        let detail = "there is only one group, and so no network table to record this in; the \
                      founder's network.balance applies once a second group joins";
        return Err(ApiError::new(ErrorCode::FailedPrecondition, detail));
    }
    call.admin().set_balance(new.mode, new.paused).await?;
    get(call, request).await
}
