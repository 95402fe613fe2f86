"""The clients and GDAL through nginx, on another port and under a prefix."""

import os
import subprocess
from types import SimpleNamespace

import pytest

import nomad_store as nomad
from nodes import PATIENCE_S, ROOT, eventually, free_port, single_node


@pytest.fixture(scope="module")
def nginx(tmp_path_factory):
    directory, port = tmp_path_factory.mktemp("nginx"), free_port()
    url = f"https://localhost:{port}/geo"
    settings = {"REST_PUBLICURL": url, "REST_TRUSTEDPROXIES": "127.0.0.1"}
    for node in single_node(tmp_path_factory.mktemp("proxied"), settings):
        command = [ROOT / "tests/deploy/run-nginx", directory, str(port), f"http://{node.address}"]
        with subprocess.Popen(command) as process:
            try:
                eventually((directory / "pid").exists, True)
                yield SimpleNamespace(url=url, ca=str(directory / "proxy.crt"), node=node)
            finally:
                process.kill()


def test_requests_pipelines_and_watches_pass(driver, nginx):
    driver.connect(f"{nginx.url}/", caFile=nginx.ca)
    id, value = driver.id("a//b c%2F"), "x" * 2_000_000
    driver.put(id=id, value=value)
    assert driver.get(id=id)["value"] == value
    driver.view(prefix=driver.id("moving"))
    driver.put(id=driver.id("moving"), value="", position=[1, 1])
    driver.send(id=driver.id("moving"), position=[2, 2])
    assert driver.flush() == []
    eventually(lambda: driver.shown("position"), {"moving": [2, 2]})
    increments = [{"op": "increment", "id": driver.id(f"{n:0200}")} for n in range(100)]
    assert [it.get("ok") for it in driver.parallel(requests=increments)] == [1] * 100
    # This response is compressed.
    assert len(driver.list(prefix=driver.prefix)) == 102


def test_no_log_has_a_trackers_token_while_the_node_is_down(tmp_path):
    port, errors = free_port(), tmp_path / "errors"
    command = [
        ROOT / "tests/deploy/run-nginx",
        tmp_path,
        str(port),
        f"http://127.0.0.1:{free_port()}",
    ]
    with errors.open("w") as stderr, subprocess.Popen(command, stderr=stderr) as process:
        try:
            eventually((tmp_path / "pid").exists, True)
            for path in "trackers/osmand/SECRET?id=ada", "status":
                url = f"https://localhost:{port}/geo/nomad/v1/{path}"
                assert "502" in subprocess.check_output(
                    ["curl", "-s", "--cacert", tmp_path / "proxy.crt", url], text=True
                )
            for log in errors, tmp_path / "access.log":
                eventually(lambda log=log: "v1/status" in log.read_text(), True)
                assert "SECRET" not in log.read_text()
        finally:
            process.kill()


def test_gdal_reads_all_pages(nginx):
    with nomad.Client(nginx.node.address, timeout=PATIENCE_S) as store:
        for number in range(25):
            store.put(f"van/{number}", b"", position=(1, 1))
    command = ["ogrinfo", "-ro", "-q", f"OAPIF:{nginx.url}/nomad/v1/ogc", "van/"]
    environment = {**os.environ, "CURL_CA_BUNDLE": nginx.ca}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    assert done.stdout.count("id (String) = van/") == 25
