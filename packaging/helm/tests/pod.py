"""Runs the containers and probes of one pod, as a kubelet does.

A pod has its own network namespace and host name. A container runs as the pod's user, in a read-only root with
Busybox, the program and its volumes. Limits of memory and processors, and seccomp, are not applied.
"""

import base64
import http.client
import os
import re
import shlex
import shutil
import ssl
import subprocess
import threading
import time
from datetime import UTC, datetime
from pathlib import Path
from urllib.error import HTTPError

from control_plane import ControlPlane, Object, eventually, run

# Unlike those of the image, these programs are linked dynamically.
LIBRARIES = [folder for folder in ("/lib", "/lib64") if Path(folder).exists()]

# A kubelet neither verifies nor shows a certificate.
PROBE_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
PROBE_TLS.check_hostname, PROBE_TLS.verify_mode = False, ssl.CERT_NONE


def build_image(root: Path) -> None:
    """Lays out the programs as packaging/Dockerfile does."""
    for folder in ("/bin", "/usr/bin", "/etc", "/dev", "/proc", *LIBRARIES):
        Path(f"{root}{folder}").mkdir(parents=True)
    shutil.copy(os.environ["NODESYNC"], root / "usr/bin/nodesync")
    shutil.copy(str(shutil.which("busybox")), root / "bin/busybox")
    for applet in set(run("busybox", "--list").split()) - {"busybox"}:
        (root / "bin" / applet).symlink_to("busybox")
    for file in ("etc/hosts", "dev/null", "dev/urandom"):
        (root / file).touch()
    (root / "etc/nsswitch.conf").write_text("hosts: files\n")


def image_environment() -> dict[str, str]:
    """The variables of the last stage of packaging/Dockerfile."""
    line = re.findall(r"^ENV (.*)", Path("packaging/Dockerfile").read_text(), re.MULTILINE)[-1]
    return {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"} | dict(word.split("=") for word in line.split())


def expand(text: str, env: dict[str, str]) -> str:
    """Replaces $(NAME) and $$ as Kubernetes does."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda it: "$" if it[0] == "$$" else env.get(it[1], it[0]), text)


class Pod(threading.Thread):
    """The life of a pod, from its binding to its deletion."""

    def __init__(self, api: ControlPlane, pod: Object, number: int) -> None:
        super().__init__(daemon=True)
        self.api, self.spec, self.metadata, self.number = api, pod["spec"], pod["metadata"], number
        self.name = self.metadata["name"]
        self.namespace: str = self.metadata["namespace"]
        self.base = f"/api/v1/namespaces/{self.namespace}"
        self.ip = f"10.1.{1 + number // 250}.{1 + number % 250}"
        self.folder = api.scratch / f"pod-{number}"
        self.folder.mkdir()
        self.log = self.folder / "log"
        self.log.touch()
        self.deleted = threading.Event()
        # Keeps a container that has exited from starting again. Only a new pod ends this fault.
        self.is_broken = False
        self.exit_codes: list[int] = []
        self.sandbox = subprocess.Popen(["unshare", "--net", "--uts", "cat"], stdin=subprocess.PIPE)
        self.enter = ["nsenter", f"--target={self.sandbox.pid}", "--net", "--uts"]

    def run(self) -> None:
        self._connect()
        self._report("Pending")
        eventually(f"the Secrets of {self.name} exist", self.write_secrets)
        for container in self.spec.get("initContainers", []):
            while not self.deleted.is_set() and self._run_container(container) != 0:
                self.deleted.wait(3)
        [container] = self.spec["containers"]
        while not self.deleted.is_set():
            self._report("Running")
            code = self._run_container(container)
            if self.spec["restartPolicy"] == "Never":
                self._report("Succeeded" if code == 0 else "Failed")
                break
            self._report("Running")
            self.deleted.wait(None if self.is_broken else 3)
        self.deleted.wait()
        self.sandbox.communicate()
        self._change("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}})

    def execute(self, *words: str, stdin: str = "") -> str:
        """Stands for `kubectl exec`."""
        [container] = self.spec["containers"]
        return run(*self._inside(container), *words, stdin=stdin, env=self._environment(container))

    def write_secrets(self) -> bool:
        """Brings the volumes of Secrets up to date."""
        for volume in self.spec["volumes"]:
            if source := volume.get("secret"):
                folder = self._volume(volume["name"])
                for key, value in self._data("secrets", source["secretName"], source.get("optional", False)).items():
                    new = folder / f".{threading.get_ident()}"
                    new.write_text(value)
                    os.chown(new, 0, self.spec["securityContext"]["fsGroup"])
                    new.chmod(source["defaultMode"])
                    new.rename(folder / key)
        return True

    def _connect(self) -> None:
        pid, link = self.sandbox.pid, f"pod{self.number}"
        eventually("the pod has its namespaces", lambda: Path(f"/proc/{pid}/comm").read_text() == "cat\n")
        run(*f"ip link add name {link} up master pods type veth peer name eth0 netns {pid}".split())
        commands = f"link set lo up\nlink set eth0 up\naddress add {self.ip}/16 dev eth0\n"
        run(*self.enter, "ip", "-batch", "-", stdin=commands)
        run(*self.enter, "busybox", "hostname", self.name)

    def _change(self, method: str, part: str, body: Object) -> None:
        try:
            self.api.call(method, f"{self.base}/pods/{self.name}{part}", body)
        except HTTPError as error:
            # The API server deletes a finished pod without waiting for its kubelet.
            if error.code != 404:
                raise

    def _report(self, phase: str, is_ready: bool = False) -> None:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.ip, "podIPs": [{"ip": self.ip}], "conditions": [ready]}
        self._change("PATCH", "/status", {"status": status})

    def _data(self, kind: str, name: str, optional: bool = False) -> dict[str, str]:
        try:
            data = self.api.call("GET", f"{self.base}/{kind}/{name}")["data"]
        except HTTPError as error:
            if error.code == 404 and optional:
                return {}
            raise
        return {key: base64.b64decode(value).decode() if kind == "secrets" else value for key, value in data.items()}

    def _environment(self, container: Object) -> dict[str, str]:
        env: dict[str, str] = {}
        for source in container.get("envFrom", []):
            kind, field = ("secrets", "secretRef") if "secretRef" in source else ("configmaps", "configMapRef")
            env |= {source.get("prefix", "") + key: value for key, value in self._data(kind, **source[field]).items()}
        for variable in container["env"]:
            if "valueFrom" in variable:
                path = variable["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("metadata.")
                label = re.fullmatch(r"labels\['(.*)'\]", path)
                env[variable["name"]] = self.metadata["labels"].get(label[1], "") if label else self.metadata[path]
            else:
                env[variable["name"]] = expand(variable.get("value", ""), env)
        return image_environment() | env

    def _volume(self, name: str) -> Path:
        folder = self.folder / name
        [volume] = [it for it in self.spec["volumes"] if it["name"] == name]
        if source := volume.get("persistentVolumeClaim"):
            claim = self.api.call("GET", f"{self.base}/persistentvolumeclaims/{source['claimName']}")
            folder = self.api.scratch / claim["spec"]["volumeName"]
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
        folder.chmod(0o2770)
        return folder

    def _inside(self, container: Object) -> list[str]:
        """The words before a command that runs in the container."""
        root = self.api.scratch / "image"
        mounts = [(str(root), "", "ro"), (f"{self.api.scratch}/hosts-{self.namespace}", "/etc/hosts", "ro")]
        mounts += [(path, path, "ro") for path in (*LIBRARIES, "/proc", "/dev/null", "/dev/urandom")]
        for mount in container["volumeMounts"]:
            Path(f"{root}{mount['mountPath']}").mkdir(exist_ok=True)
            mode = "ro" if mount.get("readOnly") else "rw"
            mounts.append((str(self._volume(mount["name"])), mount["mountPath"], mode))
        lines = [shlex.join(["mount", "-no", f"bind,{mode}", source, f"{root}{to}"]) for source, to, mode in mounts]
        user = "--userspec={runAsUser}:{runAsGroup} --groups={fsGroup}".format(**self.spec["securityContext"])
        script = self.folder / f"{container['name']}-{threading.get_ident()}.sh"
        script.write_text("\n".join([*lines, f'exec chroot {user} {shlex.quote(str(root))} "$@"']))
        return [*self.enter, "unshare", "--mount", "sh", "-e", str(script)]

    def _run_container(self, container: Object) -> int:
        env = self._environment(container)
        words = [expand(word, env) for word in container["command"] + container["args"]]
        with self.log.open("a") as log:
            process = subprocess.Popen(
                self._inside(container) + words, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        was_ready = False
        while process.poll() is None and not self.deleted.wait(2):
            if "readinessProbe" in container:
                # A wrong startup or liveness probe keeps the pod unready here, and so fails the test.
                kinds = ["readiness"] if was_ready else ["readiness", "startup", "liveness"]
                is_ready = all(self._probe(container, kind) for kind in kinds)
                if is_ready != was_ready:
                    self._report("Running", is_ready)
                was_ready = is_ready
        if process.poll() is None and "lifecycle" in container:
            self._run_pre_stop(container, process)
        process.terminate()
        self.exit_codes.append(process.wait(self.spec["terminationGracePeriodSeconds"]))
        return self.exit_codes[-1]

    def _run_pre_stop(self, container: Object, process: subprocess.Popen[bytes]) -> None:
        """Runs the hook until it ends, the container exits, or the grace period is over."""
        handler = container["lifecycle"]["preStop"]
        if "sleep" in handler:
            time.sleep(handler["sleep"]["seconds"])
            return
        deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        words = self._inside(container) + handler["exec"]["command"]
        hook = subprocess.Popen(words, env=self._environment(container), stdin=subprocess.DEVNULL)
        while hook.poll() is None and process.poll() is None and time.monotonic() < deadline:
            time.sleep(0.2)
        hook.kill()
        hook.wait()

    def _probe(self, container: Object, kind: str) -> bool:
        probe = container[f"{kind}Probe"]["httpGet"]
        [port] = [it["containerPort"] for it in container["ports"] if it["name"] == probe["port"]]
        connection = http.client.HTTPConnection(self.ip, port, timeout=10)
        if probe["scheme"] == "HTTPS":
            connection = http.client.HTTPSConnection(self.ip, port, timeout=10, context=PROBE_TLS)
        try:
            connection.request("GET", probe["path"])
            return connection.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()
