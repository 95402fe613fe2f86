"""TLS and the token callback."""

import pytest

from nodes import eventually, run_nomad


@pytest.fixture
def issue(secrets, tmp_path):
    """Writes a new token into the file that the callbacks read."""

    def issue(subject, grant="read,write,delete:*"):
        options = ["--grant", grant, "--network-key", secrets / "network.key"]
        token = run_nomad("token", "create", subject, *options)
        (tmp_path / subject).write_text(token)
        return {"tokenFile": str(tmp_path / subject), "caFile": str(secrets / "ca.crt")}

    return issue


def test_token_has_its_grants(driver, secure, issue):
    driver.connect(f"localhost:{secure.port}", **issue("ada", f"read,write:{driver.prefix}*"))
    driver.put(id=driver.id("a"), value="x")
    driver.view(prefix=driver.prefix, values=True)
    assert driver.shown("value") == {"a": "x"}
    assert driver.fails("put", id="other", value="x")["kind"] == "PermissionDenied"
    assert driver.fails("view", prefix="other")["kind"] == "PermissionDenied"


def test_refused_token_is_replaced_and_never_shown(driver, secure, issue, tmp_path):
    driver.connect(secure.address, **issue("ada"))
    (tmp_path / "ada").write_text("no.such.token")
    for error in [driver.fails("increment", id=driver.id("a")), driver.fails("view", prefix="a")]:
        assert error["kind"] == "Unauthenticated" and "no.such.token" not in error["message"]
    issue("ada")
    assert driver.increment(id=driver.id("a")) == 1


def test_node_of_another_authority_is_refused(driver, secure, issue, tmp_path):
    run_nomad("network", "init", tmp_path / "other")
    credentials = {**issue("ada"), "caFile": str(tmp_path / "other/ca.crt")}
    driver.connect(secure.address, **credentials, timeoutMs=300)
    assert driver.fails("get", id="a")["kind"] == "Unavailable"


def test_view_gets_a_new_token_when_its_own_is_revoked(driver, secure, issue, secrets, tmp_path):
    id, subject = driver.id("a"), driver.prefix.rstrip(":")
    driver.connect(secure.address, **issue(subject))
    driver.put(id=id, value="before")
    driver.view(ids=[id], values=True)
    driver.watch(ids=[id])
    issue("successor")
    (tmp_path / "successor").replace(tmp_path / subject)
    admin = ["--url", f"https://{secure.address}", "--network-key", secrets / "network.key"]
    run_nomad("token", "revoke", subject, *admin)
    driver.next_event("disconnected")
    driver.next_event("snapshotEnd")
    driver.put(id=id, value="after")
    eventually(lambda: driver.shown("value"), {"a": "after"})


def test_token_allows_more_watches_than_it_allows_sockets(driver, secure, issue):
    driver.connect(secure.address, **issue(driver.prefix.rstrip(":")))
    driver.views(count=100, prefix=driver.prefix)
    driver.put(id=driver.id("a"), value="x")
    driver.view(prefix=driver.prefix, values=True)
    assert driver.shown("value") == {"a": "x"}


def test_views_that_meet_the_rate_limit_stay_on_one_socket(driver, secure, issue):
    grants = "read:* rate:10"
    driver.connect(secure.address, timeoutMs=60_000, **issue(driver.prefix.rstrip(":"), grants))
    driver.views(count=45, prefix=driver.prefix)
    driver.view(prefix=driver.prefix)
    assert driver.shown("value") == {}


def test_view_outlasts_failures_of_the_token_callback(driver, secure, issue, secrets, tmp_path):
    id, subject = driver.id("a"), driver.prefix.rstrip(":")
    driver.connect(secure.address, **issue(subject))
    driver.view(ids=[id], values=True)
    (tmp_path / subject).unlink()
    admin = ["--url", f"https://{secure.address}", "--network-key", secrets / "network.key"]
    run_nomad("token", "revoke", subject, *admin)
    eventually(lambda: driver.entries()["isCurrent"], False)
    assert "callback" in driver.fails("get", id=id)["message"]
    run_nomad("put", id, "after", *admin)
    issue("successor")
    (tmp_path / "successor").replace(tmp_path / subject)
    eventually(lambda: driver.shown("value"), {"a": "after"})


def test_move_above_the_speed_limit_is_refused_with_the_position(driver, secure, issue):
    id = driver.id("a")
    driver.connect(secure.address, **issue("server"))
    driver.put(id=id, value="x", position=[1, 2, 3])
    driver.connect(secure.address, **issue("walker", "move:* speed:0.5"))
    jump = {"id": id, "position": [9, 9]}
    driver.send(**jump)
    [streamed] = driver.flush()
    [batched] = driver.batch(operations=[{"op": "move", **jump}])
    concurrent = driver.parallel(requests=[{"op": "move", **jump}] * 8)
    errors = [driver.fails("move", **jump), *(it["error"] for it in [batched, *concurrent])]
    assert {it["kind"] for it in errors} == {"PreconditionFailed"}
    for refusal in [streamed, *errors]:
        assert (refusal["code"], refusal["position"]) == ("TOO_FAR", [1, 2, 3])
