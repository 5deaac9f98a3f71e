"""etcd, and the API server, controllers and scheduler of Kubernetes, on loopback."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

Object = dict[str, Any]

# The network namespace is new, so all ports are free.
SERVER = "https://127.0.0.1:6443"
PATIENCE_SECONDS = 600


class CommandFailed(Exception):
    """A command has exited with an error. The message has its output."""


def run(*words: str | Path, stdin: str = "", env: dict[str, str] | None = None) -> str:
    """Runs a command, and returns its output."""
    result = subprocess.run(words, input=stdin, env=env, capture_output=True, text=True)
    if result.returncode != 0:
        raise CommandFailed(f"{' '.join(map(str, words))}\n{result.stdout}{result.stderr}")
    return result.stdout


def eventually(what: str, holds: Callable[[], object]) -> None:
    """Waits for a condition. A server that does not answer yet counts as false."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    failure: Exception | None = None
    while time.monotonic() < deadline:
        try:
            if holds():
                return
        except (OSError, CommandFailed) as error:
            failure = error
        time.sleep(1)
    raise TimeoutError(what) from failure


class ControlPlane:
    """The servers, their certificate authority, and a client of the API."""

    def __init__(self, scratch: Path) -> None:
        self.scratch = scratch
        self.token = secrets.token_hex()
        self.ca, self.ca_key = self._certificate("ca")
        self.tls = ssl.create_default_context(cafile=self.ca)
        self.connection = http.client.HTTPSConnection(SERVER.removeprefix("https://"), context=self.tls)
        self.lock = threading.Lock()
        certificate, key = self.issue("api", ["IP:127.0.0.1"])
        (scratch / "tokens").write_text(f"{self.token},admin,admin,system:masters\n")
        kubeconfig = self._write_kubeconfig()

        self.start("etcd", f"--data-dir={scratch}/etcd")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/16",
            f"--tls-cert-file={certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={scratch}/tokens",
            f"--service-account-issuer={SERVER}",
            f"--service-account-key-file={certificate}",
            f"--service-account-signing-key-file={key}",
            # No kubelet reports that its machine is ready.
            "--disable-admission-plugins=TaintNodesByCondition",
            # The default from 1.35 on.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        eventually("the API server answers", lambda: self.call("GET", "/api/v1/namespaces/default"))
        common = [f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self.start("kube-scheduler", *common)
        self.start(
            "kube-controller-manager",
            *common,
            "--controllers=statefulset,job,disruption,endpointslice,serviceaccount,garbagecollector,"
            "persistentvolume-binder,pvc-protection",
            f"--flex-volume-plugin-dir={scratch}/plugins",
        )

    def start(self, program: str, *arguments: str, env: dict[str, str] | None = None) -> None:
        """Starts a server, which ends with the namespace of processes."""
        with (self.scratch / f"{program}.log").open("w") as log:
            subprocess.Popen([program, *arguments], stdout=log, stderr=log, env=os.environ | (env or {}))

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """Sends a request to the API server."""
        form = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{form}"}
        data = None if body is None else json.dumps(body).encode()
        # All threads share one connection: handshakes would cost more than the nodes do.
        with self.lock:
            try:
                self.connection.request(method, path, data, headers)
                response = self.connection.getresponse()
                text = response.read().decode()
            except OSError:
                self.connection.close()
                raise
        if response.status >= 300:
            raise HTTPError(path, response.status, text, response.headers, None)
        return dict(json.loads(text))

    def items(self, path: str) -> list[Object]:
        """Lists objects."""
        return list(self.call("GET", path)["items"])

    def issue(self, name: str, alternative_names: list[str]) -> tuple[Path, Path]:
        """Returns a new certificate and its key."""
        return self._certificate(
            name,
            *("-CA", self.ca, "-CAkey", self.ca_key),
            *("-addext", "basicConstraints=CA:FALSE"),
            *("-addext", f"subjectAltName={','.join(alternative_names)}"),
        )

    def _certificate(self, name: str, *options: str | Path) -> tuple[Path, Path]:
        certificate, key = self.scratch / f"{name}.crt", self.scratch / f"{name}.key"
        request = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
        usage = "keyUsage=digitalSignature" if options else "keyUsage=keyCertSign"
        run(*request, "-subj", f"/CN={name}", "-addext", usage, "-out", certificate, "-keyout", key, *options)
        return certificate, key

    def _write_kubeconfig(self) -> Path:
        config = {
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(self.ca)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        path = self.scratch / "kubeconfig"
        path.touch(0o600)
        path.write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(path), KUBECACHEDIR=str(self.scratch / "cache"), no_proxy="*")
        return path
