"""The unsent moves of a position stream."""

from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import NamedTuple


class QueuedMove(NamedTuple):
    id: str
    members: dict[str, object]
    """The move as it is sent."""

    @property
    def is_timed(self) -> bool:
        return "recordedAt" in self.members


class MoveQueue:
    """Retains each object's moves in order. Of adjacent ones without a time, only the last stays.

    An object's moves are taken together, since a node applies adjacent reports in one round.
    """

    def __init__(self) -> None:
        self._tracks: OrderedDict[str, deque[QueuedMove]] = OrderedDict()
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def replaces(self, move: QueuedMove) -> bool:
        """Returns whether adding the move would replace another."""
        track = self._tracks.get(move.id)
        return track is not None and not (move.is_timed or track[-1].is_timed)

    def add(self, move: QueuedMove) -> None:
        if self.replaces(move):
            self._tracks[move.id][-1] = move
        else:
            self._tracks.setdefault(move.id, deque()).append(move)
            self._count += 1

    def take(self, count_max: int) -> list[QueuedMove]:
        moves: list[QueuedMove] = []
        while self._tracks and len(moves) < count_max:
            id, track = self._tracks.popitem(last=False)
            while track and len(moves) < count_max:
                moves.append(track.popleft())
            # The rest goes last, so that a long track does not delay the other objects.
            if track:
                self._tracks[id] = track
        self._count -= len(moves)
        return moves

    def put_back(self, moves: Sequence[QueuedMove]) -> None:
        """Queues taken moves again, each before the newer ones of its object."""
        for move in reversed(moves):
            track = self._tracks.setdefault(move.id, deque())
            if not track or move.is_timed or track[0].is_timed:
                track.appendleft(move)
                self._count += 1
