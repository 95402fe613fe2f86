"""A PostgreSQL server as the baseline of a benchmark, and a client with little overhead."""

import os
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from fleet import check, free_port, until


class Postgres:
    """A connection that, like the one to the nodes, receives its results without decoding them."""

    def __init__(self, port: int) -> None:
        self.link = socket.create_connection(("127.0.0.1", port))
        self.exchange(self.message(b"", b"\0\3\0\0user\0postgres\0\0"))

    @staticmethod
    def message(kind: bytes, body: bytes = b"") -> bytes:
        return kind + struct.pack(">I", len(body) + 4) + body

    def exchange(self, request: bytes) -> bytearray:
        self.link.sendall(request)
        received = bytearray()
        while not received.endswith(b"Z\0\0\0\5I"):
            chunk = self.link.recv(1 << 16)
            check(chunk, f"PostgreSQL has closed the connection: {received[-300:]!r}")
            received += chunk
        check(b"SERROR" not in received[:100], repr(received[:300]))
        return received

    def execute(self, statement: str, rows: str = "") -> None:
        copied = self.message(b"d", rows.encode()) + self.message(b"c") if rows else b""
        self.exchange(self.message(b"Q", statement.encode() + b"\0") + copied)

    def query(self, name: str, parameters: Iterable[object], is_binary: bool) -> bytearray:
        """Runs a prepared statement."""
        values = [str(it).encode() for it in parameters]
        bind = f"\0{name}\0".encode() + struct.pack(">HH", 0, len(values))
        bind += b"".join(struct.pack(">I", len(it)) + it for it in values)
        request = self.message(b"B", bind + struct.pack(">HH", 1, is_binary))
        return self.exchange(request + self.message(b"E", bytes(5)) + self.message(b"S"))


@contextmanager
def postgres() -> Iterator[Postgres]:
    """Yields a connection to a new server."""
    # The server refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)
        command = ["initdb", "-D", "data", "--auth=trust", "--username=postgres", "--no-sync"]
        subprocess.run(command, cwd=folder, user=user, check=True, capture_output=True)
        port = free_port()
        command = ["postgres", "-D", "data", "-h", "127.0.0.1", "-p", str(port), "-k", ""]
        command += ["-c", "shared_buffers=1GB", "-c", "jit=off", "-c", "autovacuum=off"]
        with subprocess.Popen(command, cwd=folder, user=user, stderr=subprocess.DEVNULL) as server:
            try:
                probe = ["pg_isready", "-q", "-h", "127.0.0.1", "-p", str(port)]
                until("PostgreSQL is ready", 60, lambda: subprocess.call(probe) == 0)
                yield Postgres(port)
            finally:
                server.send_signal(signal.SIGQUIT)
