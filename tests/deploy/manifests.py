"""The manifests are what Kubernetes takes, and hold together; the unit of systemd is closed; the compose files and the rules for
Prometheus can be read."""

import shutil
import sys

import yaml

from kit import ROOT, run, say


def rendered(folder):
    """Returns the documents of a kustomization."""
    tool = ["kustomize", "build"] if shutil.which("kustomize") else ["kubectl", "kustomize"]
    return run(*tool, folder)


def by_kind(documents, kind):
    """Returns the documents of a kind, by name."""
    return {document["metadata"]["name"]: document for document in documents if document["kind"] == kind}


def main():
    """Checks each kustomization."""
    for folder in sorted((ROOT / "deploy/kubernetes").iterdir()):
        text = rendered(folder)
        path = ROOT / f"target/deploy/{folder.name}.yaml"
        path.write_text(text)
        documents = list(yaml.safe_load_all(text))
        run("kubernetes-validate", "--strict", path)
        [nodes] = by_kind(documents, "StatefulSet").values()
        labels = nodes["spec"]["template"]["metadata"]["labels"]
        services = by_kind(documents, "Service")
        headless = services[nodes["spec"]["serviceName"]]["spec"]
        if headless["clusterIP"] != "None" or not headless["publishNotReadyAddresses"]:
            sys.exit(f"{folder.name}: nodes that are not ready do not find each other")
        selectors = [service["spec"]["selector"] for service in services.values()]
        selectors += [budget["spec"]["selector"]["matchLabels"] for budget in by_kind(documents, "PodDisruptionBudget").values()]
        if any(not selector.items() <= labels.items() for selector in selectors):
            sys.exit(f"{folder.name}: a selector does not select the pods")
        say(f"kubernetes/{folder.name}: {len(documents)} documents are valid")

    # What is shown of a unit that is not installed goes to standard output, with the sum at its end.
    sum_line = run("systemd-analyze", "security", "--offline=true", ROOT / "deploy/systemd/nomad.service").splitlines()[-1]
    say(f"systemd/nomad.service: {sum_line.strip()}")

    # A drop-in counts only in a folder that is named after its unit.
    units = ROOT / "target/deploy/units"
    (units / "nomad.service.d").mkdir(parents=True, exist_ok=True)
    (units / "nomad.service").write_text((ROOT / "deploy/systemd/nomad.service").read_text().replace("/usr/local/bin/nomad", "/bin/true"))
    shutil.copy(ROOT / "deploy/systemd/secure.conf", units / "nomad.service.d")
    run("systemd-analyze", "verify", "--recursive-errors=no", units / "nomad.service")
    say("systemd/secure.conf is valid")

    if shutil.which("promtool"):
        say(run("promtool", "check", "rules", ROOT / "deploy/grafana/alerts.yaml").splitlines()[-1].strip())

    base = ["-f", "deploy/docker-compose.yml"]
    for names in [], ["static"], ["two-groups"], ["secure"], ["secure", "static"], ["secure", "two-groups", "two-groups.secure"]:
        more = [part for name in names for part in ("-f", f"deploy/docker-compose.{name}.yml")]
        services = yaml.safe_load(run("podman-compose", *base, *more, "config"))["services"]
        is_secure = [bool(service.get("secrets") and service["environment"]["SECURITY_NETWORKKEY"]) for service in services.values()]
        if set(is_secure) != {"secure" in names}:
            sys.exit(f"{names}: these nodes are secure: {dict(zip(services, is_secure))}")
        say(f"{' '.join(base + more)}: {len(services)} nodes")


if __name__ == "__main__":
    main()
