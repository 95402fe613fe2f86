# Trades durability for speed: a write is acknowledged at once and reaches the disk within 50 ms. A power failure can
# lose the writes of that interval; every response states this in `Nomad-Durability`.

node:
  storage:
    durability: interval:50ms
