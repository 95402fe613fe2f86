// The public items besides `Client`.

export type { CountOptions, HeartbeatOptions, Identity, ListedObject, ListOptions, MoveOptions, MoveResult, NearbyOptions, QueryOptions, World } from "./client.js";
export {
  EditRefused, Invalid, NomadError, NotDone, NotFound, OutcomeUnknown, PermissionDenied, PreconditionFailed, Unauthenticated, Unavailable,
} from "./errors.js";
export { type FilterValue, bind } from "./filter.js";
export { type Area, type Around, Point, type Position } from "./geometry.js";
export type { HistoryOptions, HistoryRuleOptions, PartialTrack, Sample } from "./history.js";
export type { FieldSummary, GroupingOptions, HistorySearchOptions, Trip, TripTotal, TripTotalsOptions, TripsOptions, Visit, VisitTotal, VisitTotalsOptions, VisitsOptions } from "./history-search.js";
export type { Hold, HoldOptions } from "./hold.js";
export type { Entry, Hit, StoredObject } from "./objects.js";
export type { BatchOperation, Condition, IncrementOptions, MoveOperation, Near, Operation, OperationResult, PutOptions } from "./operations.js";
export type { PositionStream, PositionStreamOptions, RefusedMove } from "./positions.js";
export type { CallOptions, Mode, ModeOptions, Settings } from "./settings.js";
export type { AlertOptions, Events, EventsOptions, Trigger, TriggerEvent, TriggerOptions, ReportsOptions, SilenceOptions } from "./triggers.js";
export type { Value } from "./values.js";
export type { View, ViewOptions } from "./view.js";
export type { EventKind, ObjectEventKind, Watch, WatchEvent, WatchOptions } from "./watch.js";
