"""A player in each engine signs in, walks, talks and takes loot, through the loss of its node."""

import json
import os
import shutil
import subprocess
import threading
from pathlib import Path

import pytest

from nodes import PATIENCE_S, Group, eventually, run_nomad
from nomad_store import Client, Position

CLIENTS = Path(__file__).parents[1]
PLAYER = "player:ada"
GRANTS = (
    "read:* move,hold:player:{sub} write:score:{sub} write:chat:* delete:coin:* speed:1 "
    "reach:1:coin:*@player:{sub} reach:1:chat:*@player:{sub}"
)


def godot(directory):
    shutil.copytree(CLIENTS / "godot/test", directory, dirs_exist_ok=True)
    shutil.copytree(CLIENTS / "godot/addons", directory / "addons")
    return ["stdbuf", "-oL", "godot3-server", "--path", directory, "--script", "game.gd"]


def csharp(directory):
    """Compiles as Unity does: C# 9 against .NET Standard 2.1."""
    root = Path(os.environ["DOTNET_ROOT"])
    [sdk] = root.glob("sdk/*")
    [runtime] = root.glob("shared/Microsoft.NETCore.App/*")
    # The SDK has one build of this library that fits .NET Standard, and another that runs on .NET.
    json_library = sdk / "TestHostNetFramework/Newtonsoft.Json.dll"
    shutil.copy(sdk / "Newtonsoft.Json.dll", directory)
    references = [*root.glob("packs/NETStandard.Library.Ref/*/ref/netstandard2.1/*.dll")]
    compiler = [root / "dotnet", sdk / "Roslyn/bincore/csc.dll", "-langversion:9", "-warnaserror"]
    options = [f"-reference:{it}" for it in [*references, json_library]]
    sources = CLIENTS.glob("csharp/*/*.cs")
    subprocess.run([*compiler, *options, f"-out:{directory}/game.dll", *sources], check=True)
    framework = {"name": "Microsoft.NETCore.App", "version": runtime.name}
    settings = json.dumps({"runtimeOptions": {"framework": framework}})
    (directory / "game.runtimeconfig.json").write_text(settings)
    return [root / "dotnet", directory / "game.dll"]


@pytest.fixture
def group(tmp_path):
    """Its nodes check tokens, and give full access to the test's own client."""
    run_nomad("network", "init", tmp_path / "secrets")
    key = str(tmp_path / "secrets/network.key")
    group = Group(tmp_path)
    for node in group.nodes:
        node.env |= {"SECURITY_NETWORKKEY": key, "SECURITY_MODE": "permissive"}
    group.token = run_nomad(
        "token", "create", "ada", "--grant", GRANTS, "--network-key", key
    ).strip()
    try:
        group.restore()
        yield group
    finally:
        group.stop()


@pytest.fixture(params=[godot, csharp])
def start_game(request, group, tmp_path):
    directory, started = tmp_path / "game", []
    directory.mkdir()
    command = request.param(directory)
    urls = ",".join(f"http://{node.address}" for node in group.nodes)
    env = {**os.environ, "HOME": str(directory), "PLAYER": PLAYER, "URLS": urls}

    def start():
        env["TOKEN"] = group.token
        game = subprocess.Popen(command, env=env, stdout=subprocess.PIPE, encoding="utf-8")
        timer = threading.Timer(2 * PATIENCE_S, game.kill)
        timer.start()
        started.append((game, timer))
        return game

    yield start
    for game, timer in started:
        timer.cancel()
        game.kill()
        game.wait()


def steps_until(game, last):
    steps = {}
    for line in game.stdout:
        print(line, end="")
        if line.startswith("STEP "):
            step, steps[step] = json.loads(line.removeprefix("STEP "))
            if step == last:
                break
    return steps


def test_player_outlasts_its_node_but_not_its_game(group, start_game):
    with Client([node.address for node in group.nodes[1:]], discover=False) as server:
        server.put(PLAYER, {"name": "Ada"}, position=(1, 1), ttl=60)
        for id, position in [("coin:near", (1.5, 1)), ("coin:far", (9, 9)), ("rock", (2, 2))]:
            server.put(id, "", position=position)
        game = start_game()
        assert steps_until(game, "teleport") == {
            "view": ["coin:near", "rock"],
            "get": {"name": "Ada"},
            "absent": "NOT_FOUND",
            "say": "",
            "shout": "FAILED_PRECONDITION",
            "coin:far": "FAILED_PRECONDITION",
            "coin:near": "",
            "heard": "grüß dich",
            "teleport": ["TOO_FAR", 1, 1],
        }

        group.nodes[0].kill()
        server.delete("rock")
        server.put("flag", "", position=(2, 1))
        assert steps_until(game, "score") == {"resumed": ["chat:1", "flag"], "score": 1}
        eventually(lambda: server.get(PLAYER).position, Position(1.5, 1.5))

        game.kill()
        eventually(lambda: server.get(PLAYER), None)
