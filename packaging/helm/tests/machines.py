"""Stands for everything below the control plane: machines, their network, volumes, DNS and cert-manager."""

import base64
import os
import threading
import time
from collections import defaultdict

from control_plane import ControlPlane, eventually, run
from pod import Pod, build_image

ZONE_LABEL = "topology.kubernetes.io/zone"
# Most machines are in one zone, so spreading over machines alone does not spread over zones.
ZONES = ["eu-1a"] * 5 + ["eu-1b"] * 2 + ["eu-1c"] * 2
BRIDGE_ADDRESS = "10.1.0.1"
HOSTS_BYTES = 4096
CERTIFICATES = "/apis/cert-manager.io/v1/certificates"


class Machines(threading.Thread):
    """Follows the objects of the API server."""

    def __init__(self, api: ControlPlane) -> None:
        super().__init__(daemon=True)
        self.api = api
        self.pods: dict[str, Pod] = {}
        self.claims: set[str] = set()
        # Binds the next volume of a claim, by its namespace and name, to a zone.
        self.volume_zones: dict[tuple[str, str], str] = {}
        self.certificates: dict[str, list[str]] = {}
        run(*"ip link add name pods up type bridge".split())
        run(*f"ip address add {BRIDGE_ADDRESS}/16 dev pods".split())
        build_image(api.scratch / "image")
        for number, zone in enumerate(ZONES):
            name = f"machine-{number}"
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE_LABEL: zone}}
            status = {"capacity": {"cpu": "64", "memory": "256Gi", "pods": "110"}}
            api.call("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
        self._define("monitoring.coreos.com", "PodMonitor")
        self._define("monitoring.coreos.com", "PrometheusRule")
        self._define("cert-manager.io", "Certificate")
        eventually("the API server knows Certificates", lambda: api.call("GET", CERTIFICATES))

    def run(self) -> None:
        while True:
            self._provide_volumes()
            self._issue_certificates()
            self._publish_names()
            self._run_pods()
            time.sleep(1)

    def _define(self, group: str, kind: str) -> None:
        """Adds a custom resource that accepts any fields."""
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        version = {"name": "v1", "served": True, "storage": True, "schema": schema}
        plural = f"{kind.lower()}s"
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]}
        definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
        self.api.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)

    def _provide_volumes(self) -> None:
        for claim in self.api.items("/api/v1/persistentvolumeclaims"):
            uid = claim["metadata"]["uid"]
            if uid not in self.claims:
                self.claims.add(uid)
                spec = {
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
                    "hostPath": {"path": str(self.api.scratch / uid)},
                }
                if zone := self.volume_zones.pop((claim["metadata"]["namespace"], claim["metadata"]["name"]), None):
                    term = {"matchExpressions": [{"key": ZONE_LABEL, "operator": "In", "values": [zone]}]}
                    spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
                self.api.call("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": spec})

    def _issue_certificates(self) -> None:
        for request in self.api.items(CERTIFICATES):
            namespace, spec = request["metadata"]["namespace"], request["spec"]
            secrets = f"/api/v1/namespaces/{namespace}/secrets"
            path = f"{secrets}/{spec['secretName']}"
            if self.certificates.get(path) == spec["dnsNames"]:
                continue
            certificate, key = self.api.issue("node", [f"DNS:{name}" for name in spec["dnsNames"]])
            files = {"tls.crt": certificate, "tls.key": key, "ca.crt": self.api.ca}
            data = {name: base64.b64encode(file.read_bytes()).decode() for name, file in files.items()}
            secret = {"metadata": {"name": spec["secretName"]}, "data": data}
            if path in self.certificates:
                self.api.call("PUT", path, secret)
                for pod in self.pods.values():
                    if pod.namespace == namespace and pod.is_alive():
                        pod.write_secrets()
            else:
                self.api.call("POST", secrets, secret)
            self.certificates[path] = spec["dnsNames"]

    def _publish_names(self) -> None:
        """Writes /etc/hosts. There is no kube-proxy, so the name of a Service leads to one ready endpoint."""
        hosts: dict[str, dict[str, str]] = defaultdict(dict)
        for endpoints in self.api.items("/apis/discovery.k8s.io/v1/endpointslices"):
            addresses = hosts[endpoints["metadata"]["namespace"]]
            service = endpoints["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in endpoints["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    addresses[service] = endpoint["addresses"][0]
                    if "hostname" in endpoint:
                        addresses[f"{endpoint['hostname']}.{service}"] = endpoint["addresses"][0]
        for namespace, addresses in hosts.items():
            text = "".join(f"{ip} {name} {name}.{namespace}.svc\n" for name, ip in sorted(addresses.items()))
            assert len(text) <= HOSTS_BYTES
            # A mounted file cannot be replaced, and a reader must never find it truncated.
            file = os.open(self.api.scratch / f"hosts-{namespace}", os.O_WRONLY | os.O_CREAT, 0o644)
            os.write(file, text.ljust(HOSTS_BYTES, "\n").encode())
            os.close(file)

    def _run_pods(self) -> None:
        bound = {it["metadata"]["uid"]: it for it in self.api.items("/api/v1/pods") if "nodeName" in it["spec"]}
        for uid, description in bound.items():
            if uid not in self.pods:
                (self.api.scratch / f"hosts-{description['metadata']['namespace']}").touch()
                self.pods[uid] = Pod(self.api, description, len(self.pods))
                self.pods[uid].start()
        for uid, pod in self.pods.items():
            if uid not in bound or "deletionTimestamp" in bound[uid]["metadata"]:
                pod.deleted.set()
