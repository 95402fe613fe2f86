"""The nodes and drivers, which all scenarios share."""

import inspect
from concurrent.futures import ThreadPoolExecutor

import pytest

from drivers import COMMANDS, Driver
from nodes import Group, run_nomad, single_node
from proxy import Proxy


@pytest.fixture(scope="session")
def shared_group(tmp_path_factory):
    group = Group(tmp_path_factory.mktemp("group"))
    yield group
    group.stop()


@pytest.fixture
def group(shared_group):
    """A group of three on a plane of 10 by 10. All its nodes are running."""
    shared_group.restore()
    return shared_group


@pytest.fixture(scope="session")
def earth(tmp_path_factory):
    settings = {"NODE_WORLD_KIND": "earth", "TRIGGERS_WEBHOOKHOSTS": "127.0.0.1"}
    settings |= {"TRACKERS_OSMAND": "true", "TRACKERS_OWNTRACKS": "true"}
    yield from single_node(tmp_path_factory.mktemp("earth"), settings)


@pytest.fixture(scope="session")
def secrets(tmp_path_factory):
    directory = tmp_path_factory.mktemp("network") / "secrets"
    run_nomad("network", "init", directory)
    return directory


@pytest.fixture(scope="session")
def secure(tmp_path_factory, secrets):
    settings = {"SECURITY_NETWORKKEY": str(secrets / "network.key")}
    yield from single_node(tmp_path_factory.mktemp("secure"), settings)


@pytest.fixture(scope="session")
def begin_scenario():
    """Returns a function that gives a client's driver, with ids of its own."""
    drivers = {}

    def begin(name):
        if name not in drivers or not drivers[name].is_running():
            drivers[name] = Driver(name)
        drivers[name].begin_scenario()
        return drivers[name]

    yield begin
    for driver in drivers.values():
        driver.stop()


@pytest.fixture(params=COMMANDS)
def driver(request, begin_scenario):
    """Each client in turn. The scenario connects it."""
    return begin_scenario(request.param)


@pytest.fixture
def client(driver, group):
    """Each client in turn, connected to the group."""
    driver.connect(group.address)
    return driver


@pytest.fixture
def proxy(group):
    proxy = Proxy(group.nodes[0])
    yield proxy
    proxy.stop()


@pytest.fixture(scope="session")
def outcomes():
    return {}


@pytest.fixture(params=COMMANDS)
def together(request, begin_scenario, outcomes):
    """Runs a scenario for all selected clients at once, and raises this client's failure.

    The scenario is a generator. It yields a step that concerns all clients, such as a kill. That
    step runs once, when all have reached it.
    """

    def run(scenario):
        assert inspect.isgeneratorfunction(scenario)
        test = request.function
        if test not in outcomes:
            items = [item for item in request.session.items if item.function is test]
            names = [item.callspec.params["together"] for item in items]
            outcomes[test] = in_lockstep({name: scenario(begin_scenario(name)) for name in names})
        if failure := outcomes[test][request.param]:
            raise failure

    return run


def in_lockstep(running):
    failures = {}
    with ThreadPoolExecutor(len(running)) as pool:
        while running:
            futures = {name: pool.submit(next, it, None) for name, it in running.items()}
            step = None
            for name, future in futures.items():
                failures[name] = future.exception()
                if failures[name] or future.result() is None:
                    del running[name]
                else:
                    step = future.result()
            if step is not None:
                step()
    return failures
