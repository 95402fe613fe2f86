"""The manifests are what Kubernetes takes, and hold together; the unit of systemd is closed; the compose files and the rules for
Prometheus can be read."""

import json
import shutil
import subprocess
import sys

import yaml

from kit import ROOT, run, say

CHART = ROOT / "deploy/helm/nomad-store"


def rendered(folder):
    """Returns the documents of a kustomization."""
    tool = ["kustomize", "build"] if shutil.which("kustomize") else ["kubectl", "kustomize"]
    return run(*tool, folder)


def by_kind(documents, kind):
    """Returns the documents of a kind, by name."""
    return {document["metadata"]["name"]: document for document in documents if document["kind"] == kind}


def chart(*settings):
    """Returns the documents of the Helm chart, with these values set."""
    return run("helm", "template", "nomad", CHART, "--namespace=default", *(f"--set-json={setting}" for setting in settings))


def check(name, text):
    """Checks the documents of one deployment."""
    path = ROOT / f"target/deploy/{name.replace('/', '-')}.yaml"
    path.write_text(text)
    documents = [document for document in yaml.safe_load_all(text) if document]
    run("kubernetes-validate", "--strict", path)
    services = by_kind(documents, "Service")
    for set_name, nodes in by_kind(documents, "StatefulSet").items():
        labels = nodes["spec"]["template"]["metadata"]["labels"]
        pod = nodes["spec"]["template"]["spec"]
        variables = [it["name"] for it in pod["containers"][0]["env"]]
        if len(set(variables)) < len(variables):
            sys.exit(f"{name}: a variable is set twice: {variables}")
        volumes = {it["name"] for it in pod.get("volumes", [])} | {"data"}
        if {it["name"] for it in pod["containers"][0]["volumeMounts"]} != volumes:
            sys.exit(f"{name}: the mounts are not the volumes {volumes}")
        if services["nomad-client"]["spec"].get("sessionAffinity") != "ClientIP":
            sys.exit(f"{name}: a client's connections reach several nodes")
        headless = services[nodes["spec"]["serviceName"]]["spec"]
        if headless["clusterIP"] != "None" or not headless["publishNotReadyAddresses"]:
            sys.exit(f"{name}: nodes that are not ready do not find each other")
        selectors = [service["spec"]["selector"] for service in services.values()]
        selectors.append(by_kind(documents, "PodDisruptionBudget")[set_name]["spec"]["selector"]["matchLabels"])
        selectors += [spread["labelSelector"]["matchLabels"] for spread in nodes["spec"]["template"]["spec"].get("topologySpreadConstraints", [])]
        if any(not selector.items() <= labels.items() for selector in selectors):
            sys.exit(f"{name}: a selector does not select the pods")
        if set_name not in by_kind(documents, "Role")["nomad"]["rules"][0]["resourceNames"]:
            sys.exit(f"{name}: the pods of {set_name} may not read it")
    for job in by_kind(documents, "CronJob").values():
        labels = job["spec"]["jobTemplate"]["spec"]["template"]["metadata"]["labels"]
        if any(service["spec"]["selector"].items() <= labels.items() for service in services.values()):
            sys.exit(f"{name}: a service selects the pods of a job")
    mounted = json.dumps([job["spec"]["template"]["spec"].get("volumes") for job in by_kind(documents, "Job").values()])
    for claim in by_kind(documents, "PersistentVolumeClaim"):
        if f'"claimName": "{claim}"' not in mounted:
            sys.exit(f"{name}: no pod mounts the claim {claim} at once, so it may never be bound")
    say(f"{name}: {len(documents)} documents are valid")


def check_chart():
    """Checks the chart with several values, and that it refuses those that cannot work."""
    run("helm", "lint", "--strict", CHART)
    check("helm/default", chart())
    check("helm/open", chart('networkKeySecret=""', 'zoneSpread="DoNotSchedule"', 'storage.className="fast"'))
    check("helm/earth", chart('env={"NODE_WORLD_KIND": "earth"}', 'groups=[{"name": "1", "replicas": 5, "position": [-74, 40.7]}]', "backup.enabled=false"))
    check("helm/numbered", chart("groupCount=3"))
    check("helm/zone", chart('env={"NODE_ZONE": "a", "NODE_NAME": "b"}'))
    for secret in "key", "":
        text = chart('authoritiesConfigMap="company"', f'networkKeySecret="{secret}"')
        check(f"helm/authorities{secret}", text)
        if '"SSL_CERT_DIR", value: "/etc/nomad/authorities"' not in text or "mountPath: /etc/nomad/authorities" not in text:
            sys.exit("the nodes do not read the mounted authorities")
    named = by_kind([it for it in yaml.safe_load_all(chart('env={"SECURITY_HOSTNAMES": "game.example"}')) if it], "StatefulSet")
    for nodes in named.values():
        variables = {it["name"]: it.get("value") for it in nodes["spec"]["template"]["spec"]["containers"][0]["env"]}
        if not {"game.example", "nomad-client"} <= set(variables["SECURITY_HOSTNAMES"].split(",")):
            sys.exit(f"the certificate lacks a name: {variables['SECURITY_HOSTNAMES']}")
        hook_address = variables["NOMAD_URL"].removeprefix("https://").rpartition(":")[0]
        if f"ipAddresses: [{hook_address}]" not in (ROOT / "docs/operation/security.md").read_text():
            sys.exit(f"the manual's certificate lacks {hook_address}, which the stop hook uses")
    text = chart(
        'ingress={"host": "geo.example", "path": "/geo", "tlsSecret": "geo", "trustedProxies": ["10.0.0.0/8"]}',
        'allowedClients=[{"ipBlock": {"cidr": "192.0.2.0/24"}}]',
    )
    check("helm/ingress", text)
    for expected in "kind: Ingress", 'enable-access-log":"false"', '"https://geo.example/geo"', '"10.0.0.0/8"', "192.0.2.0/24", 'metadata.name: "ingress-nginx"':
        if expected not in text:
            sys.exit(f"the chart with an Ingress lacks {expected}")
    group = {"name": "a", "replicas": 3, "position": [1, 1]}
    refused = {
        "both at 1,1": [group, {**group, "name": "b"}],
        "two groups are named a": [group, {**group, "position": [2, 2]}],
        "maxPeers is 16": [{**group, "replicas": 17}],
        "52 characters": [{**group, "name": "a" * 50}],
        "position": [{**group, "position": [1]}],
    }
    for reason, groups in refused.items():
        done = subprocess.run(["helm", "template", "nomad", CHART, f"--set-json=groups={json.dumps(groups)}"], capture_output=True, text=True)
        if done.returncode == 0 or reason not in done.stderr:
            sys.exit(f"{groups} is not refused with {reason!r}: {done.stderr}")


def main():
    """Checks the plain manifest, each kustomization, and the chart."""
    check("kubernetes/plain", (ROOT / "deploy/kubernetes/nomad.yaml").read_text())
    for kustomization in sorted(ROOT.glob("deploy/kubernetes/*/kustomization.yaml")):
        check(f"kubernetes/{kustomization.parent.name}", rendered(kustomization.parent))
    check_chart()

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
