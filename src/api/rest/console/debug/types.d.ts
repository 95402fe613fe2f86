// The responses of `/nomad/debug/`, and what the views of actors and traces derive from them.

/** `GET /nomad/debug/actors`. */
interface ActorTree { actors: ActorReading[]; flows: ActorFlow[]; windowMicros: number; allowsKill: boolean }

interface ActorReading {
  name: string;
  parent: string | null;
  state: string;
  mailbox: number;
  handled: number;
  failed: number;
  dropped: number;
  restarts: number;
  causes: { at: number; text: string }[];
  waitMicros: { p50: number; p99: number };
  runMicros: { p50: number; p99: number };
}

interface ActorFlow { from: string; to: string; messages: number; waitMicros: number; runMicros: number }

/** A line of the tree. A sender or receiver that is not an actor has no reading. */
interface ActorLine { name: string; depth: number; actor?: ActorReading }

/** `GET /nomad/debug/requests`, and `GET /nomad/debug/requests/{id}`. */
interface NetworkSteps {
  steps: TraceStep[];
  hasMore: boolean;
  nodes: { nodeId: string; name: string | null; completeSince: number }[];
  missing: string[];
}

interface TraceStep {
  nodeId: string;
  at: number;
  atMicros: number;
  request: string;
  span: string;
  parent: string | null;
  from: string;
  to: string;
  kind: string;
  object: string | null;
  waitMicros: number;
  runMicros: number;
  batch: number;
  outcome: string;
  result: string;
}

/** An actor on a node. */
interface TraceLane { nodeId: string; actor: string }

/** A message between two lanes, which are indexes. Its times are microseconds since the request began. */
interface TraceMessage {
  step: TraceStep;
  /** Whether this is the response that ends the step. */
  isResponse: boolean;
  from: number;
  to: number;
  /** The earliest time at which another node may have sent it; `arrived` for a message within a node. */
  sent: number;
  arrived: number;
  started: number;
  ended: number;
}

interface TraceTimeline { lanes: TraceLane[]; messages: TraceMessage[]; spanMicros: number }
