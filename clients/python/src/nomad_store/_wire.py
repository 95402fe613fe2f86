# Generated from the OpenAPI document by clients/python/generate. Do not edit.

from __future__ import annotations

from typing import Any, NotRequired, TypeAlias, TypedDict


class Acknowledgement(TypedDict):
    ids: list[str]


class AdoptionItem(TypedDict):
    cause: str
    id: str
    primary: NotRequired[str | None]
    transaction: NotRequired[str | None]


class AdoptionPage(TypedDict):
    adopted: int
    complete: bool
    group: str
    items: list[AdoptionItem]
    lostSince: int
    next: NotRequired[str | None]


class AskedCircle(TypedDict):
    radius: float
    x: float
    y: float


class AskedGroup(TypedDict):
    name: str
    state: str


class Away(TypedDict):
    cell: str
    full: bool


class BatchHeartbeat(TypedDict):
    id: str
    patch: NotRequired[Any]
    recordedAt: NotRequired[int | None]
    ttl: NotRequired[int | None]
    upsert: NotRequired[bool | None]


class ChangeProgress(TypedDict):
    copying: int
    joining: int
    leaving: int


class ChangeStatus(TypedDict):
    joining: list[str]
    leaving: list[str]
    lost: list[str]
    replicationFactor: int
    waitsFor: list[str]


class Compaction(TypedDict):
    complete: bool
    failures: list[str]
    missing: list[str]
    running: list[str]
    step: str


class DeletedSubjects(TypedDict):
    ids: list[str]
    next: NotRequired[str | None]


class DeviceProblem(TypedDict):
    detail: str
    id: str
    status: int
    time: int


class DeviceProblems(TypedDict):
    items: list[DeviceProblem]
    missing: list[str]
    more: bool


class Done(TypedDict):
    result: bool


class FeatureProperties(TypedDict):
    distance: NotRequired[float | None]
    home: str
    id: str
    positionLive: NotRequired[bool]
    positionTime: NotRequired[int | None]
    positionVersion: str
    sortKey: NotRequired[Any]
    value: NotRequired[str | None]
    version: str


class FieldSummary(TypedDict):
    falseMs: NotRequired[int | None]
    first: NotRequired[Any]
    last: NotRequired[Any]
    stopTrueMs: NotRequired[int | None]
    trueMs: NotRequired[int | None]


Flow = TypedDict(
    'Flow',
    {
        'from': str,
        'messages': int,
        'runMicros': int,
        'to': str,
        'waitMicros': int,
    },
)


class Forgetting(TypedDict):
    complete: bool
    failures: list[str]
    missing: list[str]
    next: NotRequired[str | None]
    running: list[str]
    step: str


class GroupDensity(TypedDict):
    group: str
    objects: int
    squares: list[list[int]]


class GroupLoad(TypedDict):
    bytes: int
    freeBytes: NotRequired[int | None]
    misplaced: int
    objects: int
    operations: int
    ratio: NotRequired[float | None]


class Health(TypedDict):
    nodeId: str
    status: str


class HistoryErasure(TypedDict):
    complete: bool
    erased: int
    next: NotRequired[int | None]


class HistoryPosition(TypedDict):
    detail: NotRequired[str | None]
    fields: NotRequired[dict[str, Any] | None]
    time: int
    x: float
    y: float
    z: NotRequired[float | None]


class HistoryPurge(TypedDict):
    examined: int
    next: NotRequired[str | None]
    removed: int


class HistoryReplacement(TypedDict):
    erased: int


class HistoryRule(TypedDict):
    error: NotRequired[str | None]
    fields: NotRequired[list[str]]
    into: str
    lagMs: int
    minInterval: str
    missing: list[str]
    name: str
    ready: bool
    retention: str
    subjects: str
    waiting: int


class HistoryRuleList(TypedDict):
    items: list[HistoryRule]


class HomeItem(TypedDict):
    epoch: str
    group: str


class HotObject(TypedDict):
    group: str
    id: str
    operations: int


class Identity(TypedDict):
    credential: str
    expiresAt: NotRequired[str | None]
    grants: list[str]
    subject: NotRequired[str | None]
    unknownRoles: NotRequired[list[str]]


class Incremented(TypedDict):
    number: int
    numberText: str
    version: str


Integer: TypeAlias = int | str


class IntentItem(TypedDict):
    lock: str
    primary: NotRequired[str | None]
    startedAtMs: int
    write: bool


class InvalidFence(TypedDict):
    id: str
    reason: str


class Killed(TypedDict):
    killed: str


class Leaving(TypedDict):
    group: NotRequired[str | None]


class LedgerEntry(TypedDict):
    id: str
    ttl: int


class LedgerStatus(TypedDict):
    complete: bool
    keeps: bool
    objects: int
    replicas: int
    segments: NotRequired[int | None]
    underReplicated: NotRequired[int | None]
    underReplicatedIds: list[str]
    underReplicatedSince: NotRequired[int | None]


class Link(TypedDict):
    href: str
    rel: str
    type: str


class LogLevel(TypedDict):
    level: str


class LostObjects(TypedDict):
    atLeast: bool
    bytes: int
    copies: int
    deleted: int
    unpublished: int
    withoutValue: int


class MemberAddress(TypedDict):
    grpc: str
    name: NotRequired[str | None]
    node: str
    rest: str
    state: NotRequired[str | None]
    zone: NotRequired[str | None]


class Migration(TypedDict):
    migration: bool


class MoveOptions(TypedDict):
    ttl: NotRequired[int | None]
    upsert: NotRequired[bool | None]


class NamedObject(TypedDict):
    id: str


class NearCondition(TypedDict):
    distance: float
    id: NotRequired[str | None]
    x: NotRequired[float | None]
    y: NotRequired[float | None]


class NetworkGroup(TypedDict):
    memberCount: int
    name: str
    reachable: bool
    slots: int
    state: str
    unreachableSince: NotRequired[int | None]


class NewBalance(TypedDict):
    mode: NotRequired[str | None]
    paused: NotRequired[bool | None]


class NewCapture(TypedDict):
    actor: NotRequired[str | None]
    limit: int
    object: NotRequired[str | None]
    own: NotRequired[bool | None]
    request: NotRequired[str | None]


class NewHeartbeat(TypedDict):
    patch: NotRequired[Any]
    recordedAt: NotRequired[int | None]


class NewHistoryPosition(TypedDict):
    detail: NotRequired[str | None]
    fields: NotRequired[dict[str, Any] | None]
    time: int
    x: float
    y: float
    z: NotRequired[float | None]


class NewHistoryRule(TypedDict):
    fields: NotRequired[list[str] | None]
    into: NotRequired[str | None]
    minInterval: NotRequired[str | None]
    retention: str
    subjects: str


class NewHome(TypedDict):
    group: str


class NewIncrement(TypedDict):
    by: NotRequired[int | None]
    clamp: NotRequired[bool | None]
    max: NotRequired[int | None]
    min: NotRequired[int | None]
    pointer: NotRequired[str | None]


class NewMove(TypedDict):
    detail: NotRequired[str | None]
    id: str
    patch: NotRequired[Any]
    recordedAt: NotRequired[int | None]
    x: float
    y: float
    z: NotRequired[float | None]


class NewOperation2(TypedDict):
    get: NamedObject


class NewOperation8(TypedDict):
    heartbeat: BatchHeartbeat


class NewPoint(TypedDict):
    x: float
    y: float
    z: NotRequired[float | None]


class NewPosition(TypedDict):
    detail: NotRequired[str | None]
    patch: NotRequired[Any]
    recordedAt: NotRequired[int | None]
    x: float
    y: float
    z: NotRequired[float | None]


class NewRetrievalMode(TypedDict):
    mode: str


class NewRevocation(TypedDict):
    node: NotRequired[str | None]
    subject: NotRequired[str | None]


class NewStorageMode(TypedDict):
    mode: str


class NewTrack(TypedDict):
    items: list[NewHistoryPosition]


class NewTrigger(TypedDict):
    dwellMs: NotRequired[int | None]
    exitBuffer: NotRequired[float | None]
    fences: NotRequired[str]
    fields: NotRequired[list[str] | None]
    hours: NotRequired[str | None]
    kinds: NotRequired[list[str] | None]
    pairBy: NotRequired[str | None]
    retention: NotRequired[str | None]
    secret: NotRequired[str | None]
    secretOverlap: NotRequired[str | None]
    silentMs: NotRequired[int | None]
    subjects: str
    timeZone: NotRequired[str | None]
    until: NotRequired[str | None]
    webhook: NotRequired[str | None]
    webhookConcurrency: NotRequired[int | None]
    webhookHeaders: NotRequired[dict[str, str]]
    webhookTimeout: NotRequired[str | None]
    where: NotRequired[str | None]


class NodeItem(TypedDict):
    change: NotRequired[ChangeProgress | None]
    diskBytes: int
    freeBytes: NotRequired[int | None]
    group: str
    latencyCounts: list[int]
    nodeId: str
    problems: list[str]
    ready: bool
    requests: int
    residentBytes: int
    storeWrites: int
    tolerates: int
    underReplicatedObjects: NotRequired[int | None]
    uptimeMs: int
    version: str


class NodeList(TypedDict):
    items: list[NodeItem]
    latencyBoundsUs: list[int]
    missing: list[str]


class ObjectItem(TypedDict):
    contentType: NotRequired[str | None]
    creationTime: int
    id: str
    lastModified: int
    size: int
    sortKey: NotRequired[Any]
    ttl: int
    version: str


class ObjectPage(TypedDict):
    complete: NotRequired[bool | None]
    count: NotRequired[int | None]
    items: list[ObjectItem]
    next: NotRequired[str | None]
    otherGroups: NotRequired[int | None]
    warnings: NotRequired[list[str] | None]


class OldObject(TypedDict):
    id: str
    version: NotRequired[str | None]


class OutboxStatus(TypedDict):
    bytes: int
    drained: int
    entries: int
    merging: int
    oldest: NotRequired[int | None]
    retried: int


class Percentiles(TypedDict):
    p50: int
    p99: int


class Point(TypedDict):
    x: float
    y: float
    z: NotRequired[float | None]


class PointGeometry(TypedDict):
    coordinates: list[float]
    type: str


class PositionDocument(Point):
    detail: NotRequired[str]
    positionLive: NotRequired[bool]
    positionTime: int
    positionVersion: str


class PositionStatus(TypedDict):
    x: float
    y: float


class ProblemOperation(TypedDict):
    currentVersion: NotRequired[str | None]
    id: NotRequired[str | None]
    index: int


class ReadObject(TypedDict):
    id: str
    version: NotRequired[str | None]


class Ready(TypedDict):
    ready: bool


class RecordItem(TypedDict):
    at: int
    home: HomeItem
    kind: str
    version: str


RecordedObject = TypedDict(
    'RecordedObject',
    {
        'from': int,
        'id': str,
        'to': int,
    },
)


class RecordedObjectPage(TypedDict):
    items: list[RecordedObject]
    next: NotRequired[str | None]


class RepairBegun(TypedDict):
    members: int


class RepairStatusShown(TypedDict):
    cleared: int
    compared: int
    comparingWith: NotRequired[str | None]
    differing: int
    expired: int
    failed: int
    keptFor: NotRequired[str | None]
    keptTombstones: int
    lastCompared: NotRequired[int | None]
    left: int
    oldest: NotRequired[int | None]
    ordered: int
    repaired: int
    runningSince: NotRequired[int | None]


class ReplicaItem(TypedDict):
    nodeId: str
    state: str
    version: NotRequired[str | None]


class ReplicationFactor(TypedDict):
    replicationFactor: int


class ReportReceipt(TypedDict):
    result: NotRequired[str | None]
    stored: bool
    warning: NotRequired[str | None]


class RestartCause(TypedDict):
    at: int
    text: str


class RetrievalModeSet(TypedDict):
    retrievalMode: str


class RevocationItem(TypedDict):
    node: NotRequired[str | None]
    revokedAt: str
    subject: NotRequired[str | None]


class RevocationPage(TypedDict):
    items: list[RevocationItem]
    next: NotRequired[str | None]


class RevocationReceipt(TypedDict):
    members: int
    nodes: int
    revokedAt: str


class SavedHistoryRule(TypedDict):
    definition: NewHistoryRule
    name: str


class SavedRevocation(TypedDict):
    node: NotRequired[str | None]
    revokedAt: str
    subject: NotRequired[str | None]


class SavedRevocations(TypedDict):
    items: list[SavedRevocation]


class SavedSegment(TypedDict):
    id: str
    value: str


class SavedSegments(TypedDict):
    items: list[SavedSegment]


class SavedState(TypedDict):
    name: str
    state: str
    waiting: NotRequired[int]


class SavedTrigger(TypedDict):
    definition: NewTrigger
    hasWebhook: bool
    name: str


class SavedTriggers(TypedDict):
    admin: bool
    hiddenCount: int
    items: list[SavedTrigger]
    supported: bool


class SecurityStatus(TypedDict):
    anonymousRequests: int
    certificateExpiresAt: NotRequired[int | None]
    isExposed: bool
    mode: str
    plainConnections: int


class SettingsStatus(TypedDict):
    migration: bool
    replicationFactor: int
    retrievalMode: str
    storageMode: str


class SideItem(TypedDict):
    group: str
    size: NotRequired[int | None]
    version: str


class SilentAddress(TypedDict):
    address: str
    reason: str
    since: int


Step = TypedDict(
    'Step',
    {
        'at': int,
        'atMicros': int,
        'batch': int,
        'detail': NotRequired[str | None],
        'from': str,
        'kind': str,
        'nodeId': str,
        'object': NotRequired[str | None],
        'outcome': str,
        'parent': NotRequired[str | None],
        'request': str,
        'result': str,
        'runMicros': int,
        'seq': int,
        'span': str,
        'to': str,
        'waitMicros': int,
    },
)


class Steps(TypedDict):
    completeSince: int
    next: int
    steps: list[Step]


class StorageModeSet(TypedDict):
    storageMode: str


class StoreStatus(TypedDict):
    damaged: int
    diskBytes: int
    durability: str
    freeBytes: NotRequired[int | None]
    fsyncs: int
    liveBytes: int
    recoveries: int
    state: str
    waiting: int
    writes: int


class StuckSubject(TypedDict):
    attempts: int
    event: str
    status: int
    subject: str


class TracedNode(TypedDict):
    completeSince: int
    name: NotRequired[str | None]
    nodeId: str


TransactionIncrement = TypedDict(
    'TransactionIncrement',
    {
        'by': NotRequired[int | None],
        'clamp': NotRequired[bool | None],
        'id': str,
        'if': NotRequired[str | None],
        'max': NotRequired[int | None],
        'min': NotRequired[int | None],
        'mustExist': NotRequired[bool | None],
        'near': NotRequired[NearCondition | None],
        'pointer': NotRequired[str | None],
        'ttl': NotRequired[int | None],
        'version': NotRequired[str | None],
        'mustNotExist': NotRequired[bool | None],
    },
)


class TransactionOperation5(TypedDict):
    increment: TransactionIncrement


TransactionPatch = TypedDict(
    'TransactionPatch',
    {
        'id': str,
        'if': NotRequired[str | None],
        'near': NotRequired[NearCondition | None],
        'patch': Any,
        'ttl': NotRequired[int | None],
        'version': NotRequired[str | None],
        'mustExist': NotRequired[bool | None],
        'mustNotExist': NotRequired[bool | None],
    },
)


TransactionTouch = TypedDict(
    'TransactionTouch',
    {
        'id': str,
        'if': NotRequired[str | None],
        'near': NotRequired[NearCondition | None],
        'ttl': int,
        'version': NotRequired[str | None],
        'mustExist': NotRequired[bool | None],
        'mustNotExist': NotRequired[bool | None],
    },
)


class Trigger(TypedDict):
    dwellMs: int
    exitBuffer: float
    fenceCount: int
    fences: str
    fields: NotRequired[list[str] | None]
    hours: NotRequired[str | None]
    invalidFenceCount: int
    invalidFences: list[InvalidFence]
    kinds: list[str]
    lagMs: int
    missing: list[str]
    name: str
    pairBy: NotRequired[str | None]
    ready: bool
    retention: str
    secret: NotRequired[str | None]
    silentMs: NotRequired[int | None]
    stuck: NotRequired[list[StuckSubject] | None]
    stuckCount: NotRequired[int | None]
    subjects: str
    timeZone: NotRequired[str | None]
    until: NotRequired[str | None]
    waiting: int
    warnings: NotRequired[list[str] | None]
    webhook: NotRequired[str | None]
    webhookConcurrency: NotRequired[int | None]
    webhookError: NotRequired[str | None]
    webhookHeaderNames: NotRequired[list[str] | None]
    webhookTimeout: NotRequired[str | None]
    where: NotRequired[str | None]


TriggerEvent = TypedDict(
    'TriggerEvent',
    {
        'cause': str,
        'count': NotRequired[int | None],
        'fence': NotRequired[str | None],
        'fields': NotRequired[dict[str, Any] | None],
        'fieldsTruncated': NotRequired[bool | None],
        'from': NotRequired[int | None],
        'id': str,
        'kind': str,
        'position': NotRequired[Point | None],
        'positionDetail': NotRequired[str | None],
        'sequence': int,
        'subject': str,
        'time': int,
        'to': NotRequired[int | None],
        'trigger': str,
    },
)


class TriggerEvents(TypedDict):
    complete: bool
    events: list[TriggerEvent]
    missing: list[str]
    next: NotRequired[int | None]


class TriggerList(TypedDict):
    items: list[Trigger]


class TripPosition(TypedDict):
    x: float
    y: float


class TripTotal(TypedDict):
    day: NotRequired[str | None]
    distance: float
    fields: dict[str, FieldSummary]
    gapMs: int
    gaps: int
    id: NotRequired[str | None]
    maxSpeed: float
    month: NotRequired[str | None]
    objects: int
    stopMs: int
    stops: int
    straightDistance: float
    tripMs: int
    trips: int


class TripTotalPage(TypedDict):
    items: list[TripTotal]
    next: NotRequired[str | None]


class Visit(TypedDict):
    cutAtEnd: bool
    cutAtStart: bool
    distance: float
    end: int
    fence: NotRequired[str | None]
    id: str
    start: int


class VisitPage(TypedDict):
    items: list[Visit]
    next: NotRequired[str | None]
    warnings: NotRequired[list[str] | None]


class VisitTotal(TypedDict):
    cut: int
    day: NotRequired[str | None]
    distance: float
    durationMs: int
    fence: NotRequired[str | None]
    id: NotRequired[str | None]
    longestMs: int
    month: NotRequired[str | None]
    objects: int
    visits: int


class VisitTotalPage(TypedDict):
    items: list[VisitTotal]
    next: NotRequired[str | None]
    warnings: NotRequired[list[str] | None]


class WatchStatus(TypedDict):
    active: int
    connections: int
    degraded: int
    liveObjects: int
    objects: int


class WatchedObject(TypedDict):
    contentType: NotRequired[str]
    position: NotRequired[Point | None]
    positionDetail: NotRequired[str | None]
    positionTime: NotRequired[int | None]
    positionVersion: NotRequired[str | None]
    ttl: NotRequired[int]
    value: NotRequired[str | None]
    version: NotRequired[str | None]


WayItem = TypedDict(
    'WayItem',
    {
        'from': str,
        'to': str,
    },
)


class WorldSides(TypedDict):
    height: float
    kind: str
    minX: float
    minY: float
    width: float


class ActorReading(TypedDict):
    causes: list[RestartCause]
    dropped: int
    failed: int
    handled: int
    mailbox: int
    name: str
    parent: NotRequired[str | None]
    restarts: int
    runMicros: Percentiles
    state: str
    waitMicros: Percentiles


class ActorTree(TypedDict):
    actors: list[ActorReading]
    allowsKill: NotRequired[bool]
    flows: NotRequired[list[Flow]]
    windowMicros: NotRequired[int]


class AskedArea(TypedDict):
    bbox: NotRequired[list[float] | None]
    circle: NotRequired[AskedCircle | None]
    geofence: NotRequired[str | None]
    geojson: NotRequired[dict[str, Any]]
    polygon: NotRequired[list[list[float]] | None]


BatchIncrement = TypedDict(
    'BatchIncrement',
    {
        'by': NotRequired[int | None],
        'clamp': NotRequired[bool | None],
        'id': str,
        'if': NotRequired[str | None],
        'max': NotRequired[int | None],
        'min': NotRequired[int | None],
        'mustExist': NotRequired[bool | None],
        'near': NotRequired[NearCondition | None],
        'pointer': NotRequired[str | None],
        'ttl': NotRequired[int | None],
        'version': NotRequired[str | None],
    },
)


class BatchMove(NewMove, MoveOptions):
    pass


BatchPatch = TypedDict(
    'BatchPatch',
    {
        'id': str,
        'if': NotRequired[str | None],
        'near': NotRequired[NearCondition | None],
        'patch': Any,
        'ttl': NotRequired[int | None],
        'version': NotRequired[str | None],
    },
)


BatchTouch = TypedDict(
    'BatchTouch',
    {
        'id': str,
        'if': NotRequired[str | None],
        'near': NotRequired[NearCondition | None],
        'ttl': int,
        'version': NotRequired[str | None],
    },
)


class Capture(TypedDict):
    kept: int
    limit: int
    steps: list[Step]


ConditionalDelete = TypedDict(
    'ConditionalDelete',
    {
        'id': str,
        'if': NotRequired[str | None],
        'near': NotRequired[NearCondition | None],
        'version': NotRequired[str | None],
    },
)


class ConflictItem(TypedDict):
    cause: str
    foundAt: int
    id: str
    key: str
    lost: SideItem
    stayed: SideItem


class ConflictList(TypedDict):
    items: list[ConflictItem]
    next: NotRequired[str | None]


class DensityStatus(TypedDict):
    cells: int
    groups: list[GroupDensity]
    pageSize: int


Existence = TypedDict(
    'Existence',
    {
        'if': NotRequired[str | None],
        'mustExist': NotRequired[bool | None],
        'mustNotExist': NotRequired[bool | None],
        'near': NotRequired[NearCondition | None],
    },
)


class Feature(TypedDict):
    geometry: PointGeometry
    id: str
    properties: FeatureProperties
    type: str


class FeatureCollection(TypedDict):
    complete: bool
    count: NotRequired[int | None]
    directoryAgeMs: int
    features: list[Feature]
    groups: list[AskedGroup]
    links: NotRequired[list[Link]]
    next: NotRequired[str | None]
    type: str
    warnings: NotRequired[list[str]]


class GameObject(TypedDict):
    contentType: NotRequired[str | None]
    creationTime: int
    id: str
    lastModified: int
    position: NotRequired[Point | None]
    positionDetail: NotRequired[str | None]
    positionLive: NotRequired[bool]
    positionTime: NotRequired[int | None]
    positionVersion: NotRequired[str | None]
    ttl: int
    value: str
    version: str


class GroupPlan(TypedDict):
    pinned: bool
    share: float
    site: PositionStatus


class GroupSummary(TypedDict):
    capacity: int
    criticalZones: NotRequired[list[str] | None]
    epoch: int
    imported: NotRequired[int | None]
    label: NotRequired[str | None]
    load: NotRequired[GroupLoad | None]
    memberCount: int
    members: int
    name: str
    nodes: list[MemberAddress]
    plan: NotRequired[GroupPlan | None]
    reachable: bool
    site: PositionStatus
    slots: int
    state: str
    superPeer: NotRequired[str | None]
    unreachableSince: NotRequired[int | None]


class Groups(TypedDict):
    groups: list[GroupSummary]
    network: NotRequired[str | None]
    root: NotRequired[str | None]
    version: int
    wireVersion: NotRequired[int | None]


class HistoryPage(TypedDict):
    dropped: int
    items: list[HistoryPosition]
    missingHours: NotRequired[list[int]]
    next: NotRequired[int | None]
    warnings: NotRequired[list[str]]


class HolderItem(TypedDict):
    answers: bool
    entries: list[HomeItem]
    nodeId: str
    record: NotRequired[RecordItem | None]


class LostGroup(TypedDict):
    countedBy: int
    group: str
    lostSince: NotRequired[int | None]
    nodes: int
    objects: LostObjects
    untold: int


class LostGroupStatus(TypedDict):
    group: str
    silentMs: int
    site: PositionStatus


class MemberStatus(TypedDict):
    lastSeen: NotRequired[int | None]
    name: NotRequired[str | None]
    nodeId: str
    peer: str
    position: PositionStatus
    rest: str
    role: str
    state: str
    storage: str
    voter: bool
    zone: NotRequired[str | None]


class MoveResult(TypedDict):
    code: NotRequired[str | None]
    detail: NotRequired[str | None]
    durability: str
    ignored: NotRequired[bool]
    position: NotRequired[Point | None]
    positionVersion: NotRequired[str | None]
    status: int
    warnings: NotRequired[list[str]]


class MoveResults(TypedDict):
    results: list[MoveResult]


class NetworkSteps(TypedDict):
    hasMore: bool
    missing: list[str]
    nodes: list[TracedNode]
    steps: list[Step]


class NewObject(TypedDict):
    contentType: NotRequired[str | None]
    creationTime: NotRequired[Integer | None]
    id: str
    lastModified: NotRequired[Integer | None]
    position: NotRequired[NewPoint | None]
    positionDetail: NotRequired[str | None]
    ttl: NotRequired[Integer | None]
    value: NotRequired[str | None]
    version: NotRequired[str | None]


class NewOperation3(TypedDict):
    delete: OldObject


class NewOperation4(TypedDict):
    increment: BatchIncrement


class NewOperation5(TypedDict):
    patch: BatchPatch


class NewOperation6(TypedDict):
    touch: BatchTouch


class NewOperation7(TypedDict):
    move: BatchMove


class NewOperation9(TypedDict):
    deleteIf: ConditionalDelete


class NewPut(NewObject):
    create: NotRequired[bool]


class ObjectLocation(TypedDict):
    expiresAt: NotRequired[int | None]
    holders: list[HolderItem]
    home: NotRequired[HomeItem | None]
    intent: NotRequired[IntentItem | None]
    onItsWay: NotRequired[WayItem | None]
    replicas: list[ReplicaItem]
    version: NotRequired[str | None]


class PlaceItem(TypedDict):
    distance: NotRequired[float | None]
    home: str
    id: str
    position: Point
    positionLive: NotRequired[bool]
    positionTime: NotRequired[int | None]
    positionVersion: str
    sortKey: NotRequired[Any]
    value: NotRequired[str | None]
    version: str


class PlacePage(TypedDict):
    complete: bool
    count: NotRequired[int | None]
    directoryAgeMs: int
    groups: list[AskedGroup]
    items: list[PlaceItem]
    next: NotRequired[str | None]
    warnings: NotRequired[list[str]]


class PlacedNode(TypedDict):
    cell: NotRequired[str | None]
    name: NotRequired[str | None]
    nodeId: str
    position: PositionStatus
    role: str
    state: str
    zone: NotRequired[str | None]


class Problem(TypedDict):
    code: str
    detail: str
    field: NotRequired[str | None]
    operation: NotRequired[ProblemOperation | None]
    position: NotRequired[Point | None]
    requestId: str
    status: int
    title: str
    type: str


class SavedHistory(TypedDict):
    hidden: bool
    prefixes: list[str]
    rules: list[SavedHistoryRule]


class SavedObject(TypedDict):
    contentType: NotRequired[str | None]
    creationTime: NotRequired[int | None]
    expires: NotRequired[int | None]
    position: NotRequired[str | None]
    positionDetail: NotRequired[str | None]
    positionTime: NotRequired[int | None]
    triggers: NotRequired[list[SavedState] | None]
    value: NotRequired[str | None]
    version: NotRequired[str | None]


class ShownResult(TypedDict):
    code: NotRequired[str | None]
    detail: NotRequired[str | None]
    durability: str
    field: NotRequired[str | None]
    home: NotRequired[str | None]
    ignored: NotRequired[bool]
    number: NotRequired[int | None]
    numberText: NotRequired[str | None]
    object: NotRequired[GameObject | None]
    position: NotRequired[Point | None]
    status: int
    version: NotRequired[str | None]
    warnings: NotRequired[list[str]]


class Status(TypedDict):
    at: int
    awaitedGroup: NotRequired[str | None]
    away: NotRequired[Away | None]
    canSplit: bool
    capacity: int
    change: NotRequired[ChangeStatus | None]
    clockAheadMs: int
    conflicts: int
    connections: int
    connectionsMax: int
    epoch: int
    group: NotRequired[str | None]
    groupLabel: NotRequired[str | None]
    groups: list[NetworkGroup]
    knownGroups: int
    ledger: LedgerStatus
    majority: bool
    members: list[MemberStatus]
    name: NotRequired[str | None]
    network: str
    nodeId: str
    open: bool
    outbox: OutboxStatus
    overlay: list[str]
    permanent: bool
    pid: int
    position: PositionStatus
    ready: bool
    reason: NotRequired[str | None]
    repair: RepairStatusShown
    requestsInHand: int
    residentBytes: int
    role: str
    security: SecurityStatus
    settings: SettingsStatus
    silentBootstrap: list[SilentAddress]
    state: str
    store: StoreStatus
    superPeer: NotRequired[str | None]
    survivesZoneLoss: NotRequired[bool | None]
    term: int
    tolerates: int
    underReplicatedObjects: NotRequired[int | None]
    uptimeSeconds: int
    version: str
    warnings: list[str]
    watches: WatchStatus
    world: WorldSides


class TransactionDelete(OldObject, Existence):
    pass


class TransactionOperation4(TypedDict):
    delete: TransactionDelete


class TransactionOperation6(TypedDict):
    patch: TransactionPatch


class TransactionOperation7(TypedDict):
    touch: TransactionTouch


class TransactionOperation8(TypedDict):
    move: BatchMove


class TransactionPut(NewPut, Existence):
    pass


class TransactionRead(ReadObject, Existence):
    pass


class Trip(TypedDict):
    cutAtEnd: bool
    cutAtStart: bool
    distance: float
    end: int
    fences: NotRequired[list[str] | None]
    fencesTruncated: NotRequired[bool | None]
    fields: NotRequired[dict[str, FieldSummary]]
    first: TripPosition
    id: str
    kind: str
    last: TripPosition
    maxSpeed: float
    start: int
    straightDistance: float


class TripPage(TypedDict):
    items: list[Trip]
    next: NotRequired[str | None]
    warnings: NotRequired[list[str] | None]


class WatchEvent(TypedDict):
    cause: NotRequired[str]
    code: NotRequired[str]
    distance: NotRequired[float | None]
    ended: NotRequired[bool]
    id: NotRequired[str]
    kind: str
    message: NotRequired[str]
    missing: NotRequired[list[str]]
    object: NotRequired[WatchedObject | None]
    token: NotRequired[str | None]
    valueOmitted: NotRequired[bool]
    watch: NotRequired[int]


class BalancedGroup(TypedDict):
    label: NotRequired[str | None]
    load: NotRequired[GroupLoad | None]
    name: str
    plan: NotRequired[GroupPlan | None]


class BatchResults(TypedDict):
    results: list[ShownResult]


class Cell(TypedDict):
    capacity: int
    corners: list[PositionStatus]
    group: str
    label: NotRequired[str | None]
    load: NotRequired[GroupLoad | None]
    members: int
    neighbours: list[str]
    nodes: NotRequired[list[PlacedNode] | None]
    plan: NotRequired[GroupPlan | None]
    site: PositionStatus
    superPeer: NotRequired[str | None]


class CommittedTransaction(TypedDict):
    replayed: bool
    results: list[ShownResult]


class NewOperation1(TypedDict):
    put: NewPut


NewOperation: TypeAlias = (
    NewOperation1
    | NewOperation2
    | NewOperation3
    | NewOperation4
    | NewOperation5
    | NewOperation6
    | NewOperation7
    | NewOperation8
    | NewOperation9
)


class TransactionOperation1(TypedDict):
    get: TransactionRead


class TransactionOperation2(TypedDict):
    check: TransactionRead


class TransactionOperation3(TypedDict):
    put: TransactionPut


TransactionOperation: TypeAlias = (
    TransactionOperation1
    | TransactionOperation2
    | TransactionOperation3
    | TransactionOperation4
    | TransactionOperation5
    | TransactionOperation6
    | TransactionOperation7
    | TransactionOperation8
)


class World(TypedDict):
    cells: list[Cell]
    group: NotRequired[str | None]
    groups: list[NetworkGroup]
    lost: list[LostGroupStatus]
    nodeId: str
    world: WorldSides


class Balance(TypedDict):
    groups: list[BalancedGroup]
    hot: list[HotObject]
    mode: str
    paused: bool
    reason: str
    state: str


class NewBatch(TypedDict):
    operations: list[NewOperation]


class NewTransaction(TypedDict):
    operations: list[TransactionOperation]
