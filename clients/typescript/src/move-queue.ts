// The unsent moves of a position stream.

import type { Point } from "./geometry.js";

/** A move as it is sent. */
export interface QueuedMove {
  id: string;
  position: Point;
  detail?: string;
  recordedAt?: number;
}

const areUntimed = (move: QueuedMove, other?: QueuedMove) => other !== undefined && move.recordedAt === undefined && other.recordedAt === undefined;

/**
 * Retains each object's moves in order. Of adjacent ones without a time, only the last stays.
 * An object's moves are taken together, since a node applies adjacent reports in one round.
 */
export class MoveQueue {
  readonly #tracks = new Map<string, QueuedMove[]>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  /** Whether adding the move would replace another. */
  replaces(move: QueuedMove): boolean {
    return areUntimed(move, this.#tracks.get(move.id)?.at(-1));
  }

  add(move: QueuedMove): void {
    const track = this.#trackOf(move.id);
    if (this.replaces(move)) track.pop();
    else this.#size++;
    track.push(move);
  }

  take(countMax: number): QueuedMove[] {
    const moves: QueuedMove[] = [];
    for (const [id, track] of this.#tracks) {
      this.#tracks.delete(id);
      moves.push(...track.splice(0, countMax - moves.length));
      // The rest goes last, so that a long track does not delay the other objects.
      if (track.length > 0) this.#tracks.set(id, track);
      if (moves.length === countMax) break;
    }
    this.#size -= moves.length;
    return moves;
  }

  /** Queues taken moves again, each before the newer ones of its object. */
  putBack(moves: readonly QueuedMove[]): void {
    for (const move of [...moves].reverse()) {
      const track = this.#trackOf(move.id);
      if (areUntimed(move, track[0])) continue;
      track.unshift(move);
      this.#size++;
    }
  }

  #trackOf(id: string): QueuedMove[] {
    const track = this.#tracks.get(id) ?? [];
    this.#tracks.set(id, track);
    return track;
  }
}
