"""A real Kubernetes of one machine, in namespaces of its own. It reaches nothing outside, and ends with the process.

Its volumes are folders. It has no zones, and enforces no NetworkPolicy.
"""

import contextlib
import hashlib
import io
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

VERSION = "1.34"
CONDA_PACKAGES = [*(f"kubernetes-{part}={VERSION}" for part in ("server", "node", "client")), "kubernetes-helm", "coredns"]
DEBIAN_PACKAGES = ["busybox-static", "containerd", "containernetworking-plugins", "etcd-server", "runc"]
GATEWAY = "10.244.0.1"
POD_NETWORK = "10.244.0.0/16"
# As in the configuration that kubeadm installs.
DNS_CACHE_S = 30
VOLUMES = 120
# The kubelet writes these, and no namespace separates them.
KERNEL_SETTINGS = ["vm/overcommit_memory", "vm/panic_on_oom", "kernel/panic", "kernel/panic_on_oops", "kernel/keys/root_maxkeys", "kernel/keys/root_maxbytes"]
FOLDER_VARIABLE = "NOMAD_CLUSTER_FOLDER"
START = time.monotonic()


def say(text):
    print(f"{time.monotonic() - START:7.1f} s  {text}", flush=True)


def run(*command, stdin=None, check=True, cwd=None):
    """Runs a program, and returns its standard output."""
    done = subprocess.run([str(part) for part in command], input=stdin, capture_output=True, text=True, check=False, cwd=cwd)
    if check and done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def wait(what, seconds, holds):
    """Returns the first result of `holds()` that is true."""
    end = time.monotonic() + seconds
    while not (found := holds()):
        if time.monotonic() > end:
            sys.exit(f"after {seconds} s still not: {what}")
        time.sleep(0.3)
    return found


def install_tools(tools):
    """Unpacks the programs into a folder, and installs nothing on the machine."""
    for program in "micromamba", "iptables", "ip":
        if not shutil.which(program):
            sys.exit(f"{program} is missing; install it")
    if not (tools / "conda/bin/kubelet").exists():
        say(f"downloading Kubernetes {VERSION} into {tools}")
        run("micromamba", "create", "--yes", "--prefix", tools / "conda", "--channel", "conda-forge", *CONDA_PACKAGES)
    if not (tools / "deb/usr/bin/etcd").exists():
        run("apt-get", "download", *DEBIAN_PACKAGES, cwd=tools)
        for package in tools.glob("*.deb"):
            run("dpkg-deb", "--extract", package, tools / "deb")


def enter_namespaces():
    """Runs this program again in new namespaces, where the call returns the cluster's folder. The outer process cleans up and exits."""
    if folder := os.environ.get(FOLDER_VARIABLE):
        return Path(folder)
    namespaces = ["--net", "--mount", "--uts", "--cgroup", "--pid", "--fork", "--kill-child", "--mount-proc"]
    env = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    try:
        with tempfile.TemporaryDirectory(prefix="nomad-cluster-") as folder:
            Path(folder).chmod(0o755)
            # The first process must reap the orphans that the container runtime leaves, which a shell does.
            command = ["unshare", *namespaces, "bash", "-c", '"$@"; exit $?', "-", sys.executable, *sys.argv]
            sys.exit(subprocess.run(command, env={**env, FOLDER_VARIABLE: folder}, check=False).returncode)
    finally:
        remove_cgroups()


def remove_cgroups():
    """The containers' cgroups are below this process's, and outlive the namespace."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controller, path = line.split(":", 2)
        for hierarchy in [controller.removeprefix("name=")] if controller else ["", "unified"]:
            for folder, _, _ in os.walk(f"/sys/fs/cgroup/{hierarchy}{path}/k8s.io", topdown=False):
                # Those of another run are in use.
                with contextlib.suppress(OSError):
                    os.rmdir(folder)


class Cluster:
    def __init__(self, folder, tools):
        self.folder = folder
        self.tools = tools
        self.kubeconfig = folder / "super-admin.conf"
        programs = [tools / "conda/bin", tools / "deb/bin", tools / "deb/usr/bin", tools / "deb/usr/sbin", os.environ["PATH"]]
        os.environ.update(PATH=":".join(map(str, programs)), KUBECONFIG=str(self.kubeconfig), HOME=str(folder))
        self.isolate()
        self.start_control_plane()
        self.start_machine()
        self.create_volumes()
        wait("the machine is ready", 90, lambda: run("kubectl", "wait", "--for=condition=Ready", "nodes", "--all", "--timeout=1s", check=False))
        say(f"Kubernetes {VERSION} runs")

    def write(self, name, text):
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        return path

    def spawn(self, program, *arguments, **flags):
        command = [program, *arguments, *(f"--{name.replace('_', '-')}={value}" for name, value in flags.items())]
        with self.write(f"logs/{program}", "").open("a") as log:
            subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)

    def isolate(self):
        """Replaces every part of the file system that the programs would change, and creates the pods' bridge."""
        run("hostname", "machine")
        run("mount", "-t", "tmpfs", "none", "/run")
        for name in "lib", "log":
            (self.folder / name).mkdir()
            run("mount", "--bind", self.folder / name, f"/var/{name}")
        cgroups = [fields for fields in map(str.split, Path("/proc/mounts").read_text().splitlines()) if fields[2].startswith("cgroup")]
        run("umount", "--lazy", "--recursive", "/sys")
        run("mount", "-t", "sysfs", "none", "/sys")
        run("mount", "-t", "tmpfs", "none", "/sys/fs/cgroup")
        for _, path, kind, options, *_ in cgroups:
            Path(path).mkdir(exist_ok=True)
            run("mount", "-t", kind, "-o", options, "none", path)
        for setting in (Path("/proc/sys", name) for name in KERNEL_SETTINGS):
            run("mount", "--bind", self.write(f"settings/{setting.name}", setting.read_text()), setting)
        run("mount", "--make-rshared", "/")
        # Without an address of its own, the bridge would take another one whenever a pod ends.
        links = ["link set lo up", "link add pods address 02:00:00:00:00:01 type bridge", f"addr add {GATEWAY}/16 dev pods", "link set pods up", "route add default dev pods"]
        run("ip", "-batch", "-", stdin="\n".join(links))

    def start_control_plane(self):
        keys = self.folder / "pki"
        flags = [f"--cert-dir={keys}", f"--apiserver-advertise-address={GATEWAY}", f"--kubernetes-version=v{VERSION}.0"]
        run("kubeadm", "init", "phase", "certs", "all", *flags)
        run("kubeadm", "init", "phase", "kubeconfig", "super-admin", f"--kubeconfig-dir={self.folder}", *flags)
        self.spawn("etcd", data_dir="etcd")
        self.spawn(
            "kube-apiserver",
            advertise_address=GATEWAY,
            authorization_mode="RBAC",
            client_ca_file=keys / "ca.crt",
            etcd_servers="http://127.0.0.1:2379",
            kubelet_client_certificate=keys / "apiserver-kubelet-client.crt",
            kubelet_client_key=keys / "apiserver-kubelet-client.key",
            kubelet_preferred_address_types="InternalIP",
            service_account_issuer="https://kubernetes.default.svc",
            service_account_key_file=keys / "sa.pub",
            service_account_signing_key_file=keys / "sa.key",
            service_cluster_ip_range="10.96.0.0/12",
            tls_cert_file=keys / "apiserver.crt",
            tls_private_key_file=keys / "apiserver.key",
            # Debian's etcd is too old for it.
            watch_cache="false",
        )
        wait("the API server is ready", 120, lambda: run("kubectl", "get", "--raw=/readyz", check=False) == "ok")
        self.spawn(
            "kube-controller-manager",
            flex_volume_plugin_dir="/var/lib/plugins",
            kubeconfig=self.kubeconfig,
            leader_elect="false",
            root_ca_file=keys / "ca.crt",
            service_account_private_key_file=keys / "sa.key",
        )
        self.spawn("kube-scheduler", kubeconfig=self.kubeconfig, leader_elect="false")

    def start_machine(self):
        bridge = {"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "pods", "isDefaultGateway": True, "hairpinMode": True}
        cni = self.write("cni/pods.conf", json.dumps({**bridge, "ipam": {"type": "host-local", "subnet": POD_NETWORK}}))
        runtime = [
            "version = 2",
            'disabled_plugins = ["io.containerd.internal.v1.opt"]',
            '[plugins."io.containerd.grpc.v1.cri"]',
            'sandbox_image = "busybox:1"',
            "restrict_oom_score_adj = true",
            f'cni.bin_dir = "{self.tools}/deb/usr/lib/cni"',
            f'cni.conf_dir = "{cni.parent}"',
        ]
        self.spawn("containerd", config=self.write("containerd.toml", "\n".join(runtime)))
        wait("containerd responds", 60, lambda: "Server" in run("ctr", "version", check=False))
        self.load_image("busybox:1", {"bin/busybox": self.tools / "deb/bin/busybox"}, {"Entrypoint": ["/bin/busybox", "sleep", "9999999"]})
        self.load_kubectl_image("kubectl:1")
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "authentication": {"x509": {"clientCAFile": f"{self.folder}/pki/ca.crt"}},
            "authorization": {"mode": "AlwaysAllow"},
            "cgroupsPerQOS": False,
            "clusterDNS": [GATEWAY],
            "clusterDomain": "cluster.local",
            "enforceNodeAllocatable": [],
            "evictionHard": {},
            "failSwapOn": False,
            "imageGCHighThresholdPercent": 100,
            "oomScoreAdj": 0,
            "resolvConf": "/dev/null",
            "volumePluginDir": "/var/lib/plugins",
        }
        self.spawn("kubelet", config=self.write("kubelet.json", json.dumps(kubelet)), kubeconfig=self.kubeconfig, node_ip=GATEWAY)
        self.spawn("kube-proxy", cluster_cidr=POD_NETWORK, conntrack_max_per_core=0, kubeconfig=self.kubeconfig, oom_score_adj=0)
        context = run("kubectl", "config", "current-context")
        zone = ["kubernetes cluster.local {", f"kubeconfig {self.kubeconfig} {context}", f"ttl {DNS_CACHE_S}", "}"]
        self.spawn("coredns", conf=self.write("Corefile", "\n".join([". {", f"bind {GATEWAY}", *zone, f"cache {DNS_CACHE_S}", "}"])))

    def create_volumes(self):
        anywhere = {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}}
        volumes = []
        for name in (f"volume-{number}" for number in range(VOLUMES)):
            self.volume_folder(name).mkdir(parents=True)
            spec = {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Ti"}, "local": {"path": str(self.volume_folder(name))}, "nodeAffinity": anywhere}
            volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
        run("kubectl", "create", "--filename=-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": volumes}))

    def volume_folder(self, name):
        return self.folder / "volumes" / name

    def load_kubectl_image(self, name):
        loader = "lib64/ld-linux-x86-64.so.2"
        self.load_image(name, {"bin/kubectl": self.tools / "conda/bin/kubectl", loader: Path("/", loader)}, {})

    def load_image(self, name, files, config):
        """Gives the runtime an image of one layer. `files` maps its paths to files or folders of this machine."""
        layer = io.BytesIO()
        with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
            for path, source in files.items():
                archive.add(source, path)
        root = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]}
        members = {
            "layer.tar": layer.getvalue(),
            "config.json": json.dumps({"architecture": "amd64", "os": "linux", "config": config, "rootfs": root}).encode(),
            "manifest.json": json.dumps([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]).encode(),
        }
        image = self.folder / "image.tar"
        with tarfile.open(image, "w") as archive:
            for path, content in members.items():
                header = tarfile.TarInfo(path)
                header.size = len(content)
                archive.addfile(header, io.BytesIO(content))
        run("ctr", "--namespace=k8s.io", "images", "import", image)
        image.unlink()
