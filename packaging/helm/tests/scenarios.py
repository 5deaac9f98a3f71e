"""The tasks of docs/guides/kubernetes.md. cluster.sh starts this program in its own namespaces."""

import base64
import http.client
import json
import os
import re
import shutil
import socket
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from argo_cd import Application
from control_plane import ControlPlane, eventually, run
from machines import BRIDGE_ADDRESS, ZONE_LABEL, Machines
from pod import Pod
from release import CHART, Release, refused

TLS = "tls.mode=only,tls.issuerRef.name=ca"
PUBLIC_KEY = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
SECRET_KEY = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX"


def delete_unused_volumes(release: Release, count: int) -> None:
    """Runs the command that the Job has printed."""
    command = release.pod("prepare").log.read_text().splitlines()[-1].split()
    assert command[:3] == ["kubectl", "delete", "pvc"], command
    assert run(*command, "--timeout=5m").count("deleted") == count


def expect_spread(release: Release, counts: list[int]) -> None:
    """Checks the number of members in each zone, and that each member reports the zone of its pod."""
    ids = [str(number + 1) for number in range(sum(counts))]
    zones = [release.pod(member).metadata["labels"][ZONE_LABEL] for member in ids]
    assert sorted(Counter(zones).values()) == counts, zones
    assert [release.info(member)["availability_zone"] for member in ids] == zones


def members(release: Release) -> None:
    """Zones, the disruption budget, settings, and a group that grows and shrinks."""
    # The scheduler may place five pods like this, which leaves two of the first three in one zone.
    for member, zone in enumerate(["eu-1a", "eu-1a", "eu-1b", "eu-1b", "eu-1c"], start=1):
        release.machines.volume_zones[release.namespace, f"data-nodesync-{member}"] = zone
    release.install("members=5,spread.zones=required,settings.maxmemory=300000000,podLabels.team=shop")
    release.write(100)
    assert release.info("5")["maxmemory"] == "300000000"

    with refused("nodesync-prepare"):
        release.upgrade("settings.maxmemroy=1gb")
    assert "maxmemroy" in release.pod("prepare").log.read_text()

    def evict(name: str) -> str:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        path = f"/api/v1/namespaces/{release.namespace}/pods/{name}/eviction"
        return release.kubectl("create", f"--raw={path}", "--filename=-", stdin=json.dumps(eviction))

    # The quota keeps the evicted member down, but admits the small pod of a Job.
    quota = {"hard": {"requests.cpu": "400m"}}
    release.kubectl("create", "quota", "full", "--hard=requests.cpu=400m")
    status = {"status": quota | {"used": {"requests.cpu": "0"}}}
    release.api.call("PATCH", f"/api/v1/namespaces/{release.namespace}/resourcequotas/full/status", status)
    eventually("the budget allows an eviction", lambda: evict("nodesync-5"))
    with refused("disruption budget"):
        evict("nodesync-4")
    eventually("the member has stopped", lambda: len(release.members()) == 4)
    with refused("nodesync-prepare"):
        release.upgrade("members=3")
    assert "nodesync-5 is down" in release.pod("prepare").log.read_text()
    release.expect_voters(5)
    release.kubectl("delete", "quota", "full")
    # A change makes the controller try again at once.
    release.kubectl("annotate", "statefulset/nodesync", "quota=deleted")
    release.wait()

    with release.writing():
        with refused("nodesync-prepare"):
            release.upgrade("members=3")
        assert "nodesync-1=eu-1a nodesync-2=eu-1a nodesync-3=eu-1b." in release.pod("prepare").log.read_text()
        release.expect_voters(5)
        release.upgrade("members=3,spread.checkShrink=false")
        release.replace_volumes("2")
        release.upgrade("spread.checkShrink=true")
        release.expect_voters(3)
        expect_spread(release, [1, 1, 1])
        # The operator forgets to delete the volumes of the removed members.
        release.helm("upgrade", CHART, "--reuse-values", "--set=members=5")
        eventually("they stay out", lambda: sum(77 in pod.exit_codes for pod in release.members()) == 2)
        release.replace_volumes("4", "5")
        release.wait()
        release.expect_voters(5)
        expect_spread(release, [1, 2, 2])
        release.helm("rollback")
        release.wait()
        release.expect_voters(3)
        delete_unused_volumes(release, 2)


def groups(release: Release) -> None:
    """Groups come and go under TLS, while a client writes."""
    release.install(f"{TLS},auth.peerSecretKey=peers,slots.rate=10mb")
    release.write(300)
    with release.writing():
        release.upgrade("groups=3")
        assert all(int(release.info(member)["slots_owned"]) > 0 for member in ("1", "b-1", "c-1"))
        release.upgrade("groups=1")
        assert release.info("1")["slots_owned"] == "16384"
        eventually("the groups have stopped", lambda: len(release.members()) == 3)

        with refused("nodesync-balance"):
            release.upgrade("groups=2")
        assert "volumes of a removed group" in release.pod("balance").log.read_text()
        release.replace_volumes("b-1", "b-2", "b-3")
        release.upgrade("groups=2,members=5")
        release.expect_voters(10)
        # Numbers are never reused, so the Job cannot derive this one from the name.
        assert release.info("b-1")["group_id"] == "4" and release.info("b-1")["slots_owned"] != "0"
        release.upgrade("groups=1,members=3")
        release.expect_voters(3)
        delete_unused_volumes(release, 7)


def scrape(release: Release, login: dict[str, str]) -> None:
    """Asks each member for its metrics, as the PodMonitor describes it."""
    monitor = release.get("podmonitor/nodesync")["spec"]
    [endpoint], [selector] = monitor["podMetricsEndpoints"], monitor["selector"]["matchExpressions"]
    assert endpoint["scheme"] == "https"
    pair = ":".join(login[endpoint["basicAuth"][field]["key"]] for field in ("username", "password"))
    headers = {"Authorization": f"Basic {base64.b64encode(pair.encode()).decode()}"}
    for pod in release.members():
        assert pod.metadata["labels"][selector["key"]] in selector["values"]
        [port] = [it["containerPort"] for it in pod.spec["containers"][0]["ports"] if it["name"] == endpoint["port"]]
        connection = http.client.HTTPConnection(pod.ip, port)
        plain = socket.create_connection((pod.ip, port), timeout=60)
        connection.sock = release.api.tls.wrap_socket(plain, server_hostname=endpoint["tlsConfig"]["serverName"])
        connection.request("GET", endpoint["path"], headers=headers)
        assert b"\nnodesync_ready " in connection.getresponse().read()
        connection.close()


def provide_storage(release: Release) -> None:
    """Makes the bucket "backups" with the Secret "s3", and the claim "shared"."""
    folder, address = release.api.scratch / "s3", f"{BRIDGE_ADDRESS}:9000"
    (folder / "backups").mkdir(parents=True)
    env = {"MINIO_ROOT_USER": "tester", "MINIO_ROOT_PASSWORD": "a-password", "MINIO_UPDATE": "off"}
    release.api.start("minio", "server", f"--address={address}", f"--certs-dir={folder}-certs", str(folder), env=env)
    login = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "a-password"}
    release.secret("s3", login | {"AWS_ENDPOINT_URL": f"http://{address}"})
    spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    claims = f"/api/v1/namespaces/{release.namespace}/persistentvolumeclaims"
    release.api.call("POST", claims, {"metadata": {"name": "shared"}, "spec": spec})


def restore(release: Release) -> None:
    """A monitored, archived cluster is flushed. New ones start from its archive and from its encrypted backup."""
    provide_storage(release)
    archive = "s3://backups/nodesync"
    values = f"{TLS},groups=2,s3.secret=s3,archive.location={archive},storage.sharedClaim=shared"
    files = "metrics.rules=contrib/prometheus-alerts.yml,metrics.dashboard=contrib/grafana-dashboard.json"
    release.install(f"{values},metrics.secret=metrics", f"--set-file={files}")
    release.nodesync("cli", "ACL", "SETUSER", "prometheus", "on", ">scraper", "+info")
    release.write(100)
    users = ["nodesync", "cli", "ACL", "USERS"]
    eventually("all know the user", lambda: all("prometheus" in it.execute(*users) for it in release.members()))
    scrape(release, {"username": "prometheus", "password": "scraper"})
    assert "{{ $labels.instance }}" in json.dumps(release.get("prometheusrule/nodesync")["spec"]["groups"])
    dashboard = release.get("configmap/nodesync-dashboard")["data"]["nodesync.json"]
    assert dashboard == Path("contrib/grafana-dashboard.json").read_text()

    eventually("an archive", lambda: all(release.info(it)["archive_restorable"] == "yes" for it in ("1", "b-1")))
    release.nodesync("backup", "--node", "nodesync-clients:5000", "--encrypt-to", PUBLIC_KEY, "/shared/monday.backup")
    release.nodesync("cli", "FLUSHALL")
    eventually("the flush is archived", lambda: release.nodesync("archive", "log", archive).count("FLUSHALL") == 2)
    log = release.nodesync("archive", "log", archive)
    flush = re.search(r"Cluster (\w+), group 1,.*?(\d+) +default +FLUSHALL", log, re.DOTALL)
    assert flush, log
    state = f"restore.archive={archive},restore.before=1:{flush[2]}"
    cluster = f"--set-string=restore.fromCluster={flush[1]}"
    release.uninstall()
    with refused("a restore needs new volumes"):
        release.install(f"{values},{state}", cluster)

    undone = Release(release.machines, release.namespace, "undone")
    undone.keys = list(release.keys)
    undone.install(f"{values},{state}", cluster)
    undone.check_keys()
    with refused("remove the values of restore"):
        undone.upgrade("groups=3")
    undone.uninstall()

    monday = Release(release.machines, release.namespace, "monday")
    monday.keys = list(release.keys)
    shared = "storage.sharedClaim=shared,archive.location=/shared,settings.archive-keep=30d"
    monday.secret("age", {"secret.key": SECRET_KEY})
    monday.install(f"{shared},restore.backup=/shared/monday.backup,restore.secret=age")
    monday.kubectl("delete", "secret", "age")
    monday.write(10)
    monday.replace_volumes("1")
    monday.wait()
    assert "nothing is restored" in monday.pod("1").log.read_text()
    with monday.writing():
        monday.upgrade("restore.backup=,restore.secret=")
    monday.uninstall()
    monday.install("members=3")
    monday.check_keys()


def released(release: Release) -> None:
    """The released manifests and their recipes lead to today's manifests, and those to the chart."""

    def apply(folder: Path) -> None:
        group = run("bash", folder / "kubernetes-group.sh", "nodesync-b")
        release.kubectl("apply", f"--filename={folder}/kubernetes.yaml", "--filename=-", stdin=group)
        release.wait()

    for name in ("kubernetes.yaml", "kubernetes-group.sh"):
        (release.api.scratch / name).write_text(run("git", "show", f"57783fee:packaging/{name}"))
    apply(release.api.scratch)
    release.nodesync("slots", "move", "0-8191", "--to", "2")
    with release.writing():
        apply(Path("packaging"))
        release.kubectl("scale", "statefulset/nodesync", "--replicas=4")
        release.wait()
        release.expect_voters(7)
        adopt = ["install", CHART, "--take-ownership", "--server-side=false"]
        with refused("nodesync runs 4 pods"):
            release.helm(*adopt, "--set=groups=2")
        release.nodesync("member", "remove", "4")
        release.kubectl("scale", "statefulset/nodesync", "--replicas=3")
        release.wait()
        with refused("nodesync-b runs 3 pods"):
            release.helm(*adopt)
        before = release.members()
        release.helm(*adopt, "--set=groups=2")
        release.wait()
        assert release.members() == before
        release.kubectl("delete", "pvc", "data-nodesync-4")
        release.upgrade("groups=1,members=5")
        release.expect_voters(5)


def tls(release: Release) -> None:
    """A running cluster changes from plaintext to TLS."""
    release.install("tls.mode=disabled")
    with refused("nodesync-prepare"):
        release.upgrade(TLS)
    assert "tls.mode is disabled. Change it by one step" in release.pod("prepare").log.read_text()
    with release.writing():
        for mode in ("accept", "prefer", "only"):
            release.upgrade(f"tls.mode={mode},tls.issuerRef.name=ca")
    with refused("nodesync-prepare"):
        release.helm("rollback", "1")
    assert "tls.mode is only. Change it by one step" in release.pod("prepare").log.read_text()
    with refused("TLS"):
        release.pod("1").execute("env", "-i", "/usr/bin/nodesync", "cli", "PING")


def expect_waiting(pod: Pod) -> None:
    """Checks that a pod is deleted, and that its node still commits writes."""
    eventually(f"{pod.name} is deleted", pod.deleted.is_set)
    exits = len(pod.exit_codes)
    # Longer than scripts/stop.sh takes to give up.
    time.sleep(25)
    assert pod.is_alive() and len(pod.exit_codes) == exits, f"{pod.name} has stopped, but the majority needs it"
    assert pod.execute("nodesync", "cli", "SET", "waiting", pod.name).strip() == "OK"


def degraded(release: Release) -> None:
    """Upgrades and rollbacks keep the majority of a group with a broken pod, and can repair the group."""
    release.install("tls.mode=accept,tls.issuerRef.name=ca")
    release.write(100)
    release.break_pod("1")
    second, third = release.pod("2"), release.pod("3")
    # The old pods have certificates, and must still see the new ones, which have none.
    release.helm("upgrade", CHART, "--reset-values")
    expect_waiting(third)
    assert not second.deleted.is_set()
    release.kubectl("delete", "pod", "nodesync-1")
    release.wait()

    # A pod fails during a rollout. The rollback then deletes the only other pod that runs.
    second, third = release.pod("2"), release.pod("3")
    release.helm("upgrade", CHART, "--set=podLabels.change=undone")
    eventually("the rollout has begun", lambda: release.pod("3") is not third)
    release.break_pod("1")
    expect_waiting(second)
    third = release.pod("3")
    release.helm("rollback")
    expect_waiting(third)
    release.kubectl("delete", "pod", "nodesync-1")
    eventually("both pods have stopped", lambda: not (second.is_alive() or third.is_alive()))
    release.wait()

    # The Job does not check extraEnv, so this upgrade breaks the highest pod.
    release.helm("upgrade", CHART, "--set=extraEnv[0].name=NODESYNC_MAXMEMORY,extraEnv[0].value=much")
    eventually("the new pod fails", lambda: any(release.pod("3").exit_codes))
    release.helm("rollback")
    release.wait()

    release.break_pod("1")
    release.break_pod("2")
    third = release.pod("3")
    release.helm("upgrade", CHART, "--set=podLabels.change=repair")
    eventually("a pod without a majority stops", lambda: not third.is_alive())
    release.kubectl("delete", "pod", "nodesync-1", "nodesync-2")
    release.wait()
    release.check_keys()

    release.break_pod("1")
    release.kubectl("scale", "statefulset/nodesync", "--replicas=0")
    eventually("a whole group can stop", lambda: not release.members())


def five(release: Release) -> None:
    """Five members restart without Helm, under TLS. One is down, and a second fails during the rollout."""
    release.install(f"{TLS},members=5")
    release.write(100)
    release.break_pod("1")
    fourth, fifth = release.pod("4"), release.pod("5")
    release.kubectl("rollout", "restart", "statefulset/nodesync")
    eventually("the group spares one more pod", lambda: release.pod("5") is not fifth)
    release.break_pod("2")
    expect_waiting(fourth)

    # Two deleted pods wait, and the repair of one member releases only one of them.
    third = release.pod("3")
    release.kubectl("delete", "pod", "nodesync-3", "--wait=false")
    release.kubectl("delete", "pod", "nodesync-2")
    eventually("the higher pod stops", lambda: not fourth.is_alive())
    assert not third.exit_codes
    release.wait()
    release.check_keys()
    release.uninstall()


def old_pods(release: Release) -> None:
    """The pods of the chart 0.3.0 do not wait. Their upgrade is refused only if it would lose the majority."""
    chart = release.api.scratch / "nodesync-0.3.0.tgz"
    run("git", "archive", "--prefix=nodesync/", f"--output={chart}", f"63266635:{CHART}")
    release.helm("install", str(chart))
    release.wait()
    release.write(100)
    release.break_pod("3")
    release.helm("upgrade", CHART, "--dry-run=server")
    release.kubectl("delete", "pod", "nodesync-3")
    release.wait()

    release.break_pod("1")
    with refused("with nodesync-1 down"):
        release.helm("upgrade", CHART)
    patch = ["patch", "statefulset/nodesync", "--patch"]
    release.kubectl(*patch, "spec: {updateStrategy: {type: OnDelete, rollingUpdate: null}}")
    release.helm("upgrade", CHART, "--reuse-values")
    release.kubectl("delete", "pod", "nodesync-1")
    eventually("the cluster is healthy", lambda: release.nodesync("status"))
    assert not any(pod.deleted.is_set() for pod in release.members())
    release.kubectl(*patch, "spec: {updateStrategy: null}")
    release.wait()

    release.break_pod("1")
    third = release.pod("3")
    release.helm("rollback", "1")
    expect_waiting(third)
    release.shut_down("3")
    eventually("the operator has ended the wait", lambda: not third.is_alive())
    release.kubectl("delete", "pod", "nodesync-1")
    release.wait()
    release.check_keys()


def shop_chart(release: Release) -> str:
    """Builds the parent chart "shop", which creates the Secrets of its dependency."""
    folder = shutil.copytree("packaging/helm", release.api.scratch / f"helm-{release.namespace}")
    chart = str(folder / "tests" / "shop")
    run("helm", "dependency", "update", "--skip-refresh", chart)
    return chart


def dependency(release: Release) -> None:
    """A parent chart installs the chart together with its Secrets, and turns it off and on."""
    shop, chart = Release(release.machines, release.namespace, "shop-store", parent="shop"), shop_chart(release)
    with refused("shop-store-prepare"):
        shop.helm("install", chart, "--set=nodesync.settings.maxmemroy=1gb")
    assert "maxmemroy" in shop.pod("prepare").log.read_text()
    shop.helm("uninstall")
    shop.helm("install", chart)
    shop.wait()
    shop.write(100)
    assert shop.get("service/shop")["spec"]["ports"][0]["port"] == 80

    shop.helm("upgrade", chart, "--set=nodesync.enabled=false")
    eventually("the members have stopped", lambda: not shop.members())
    shop.helm("upgrade", chart, "--reset-values")
    shop.wait()
    shop.check_keys()
    assert sorted(it.spec["nodeName"] for it in shop.members()) == ["machine-1", "machine-6", "machine-8"]
    assert shop.pod("prepare").metadata["labels"]["team"] == "shop"


def argo_cd(release: Release) -> None:
    """An application creates its Secrets and a cluster in one sync. Later syncs check the settings, and shrink it."""
    shop = Release(release.machines, release.namespace, "shop-store", parent="shop")
    application = Application(shop, shop_chart(release))
    tls = "nodesync.tls.mode=only,nodesync.tls.issuerRef.name=ca"
    application.sync(f"{tls},nodesync.groups=2")
    assert all(int(shop.info(member)["slots_owned"]) > 0 for member in ("1", "b-1"))
    shop.write(100)
    first_group = {shop.pod(member) for member in "123"}
    with shop.writing():
        with refused("shop-store-prepare"):
            application.sync(f"{tls},nodesync.settings.maxmemroy=1gb")
        assert "maxmemroy" in shop.pod("prepare").log.read_text()
        shop.expect_voters(6)
        application.sync(tls)
        assert shop.info("1")["slots_owned"] == "16384"
        eventually("only the first group runs, without a restart", lambda: set(shop.members()) == first_group)
    delete_unused_volumes(shop, 3)


def play(machines: Machines, scenario: Callable[[Release], None]) -> bool:
    """Runs a scenario in a namespace that admits only restricted pods. True if it passes."""
    name = scenario.__name__.replace("_", "-")
    metadata = {"name": name, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
    machines.api.call("POST", "/api/v1/namespaces", {"metadata": metadata})
    release = Release(machines, name)
    try:
        scenario(release)
        print(f"ok       {name}", flush=True)
        return True
    except Exception:
        report = [f"FAILED   {name}", traceback.format_exc(), release.kubectl("get", "pods,pvc")]
        for pod in {it.name: it for it in list(machines.pods.values()) if it.namespace == name}.values():
            report += [f"--- {pod.name}", *pod.log.read_text().splitlines()[-8:]]
        print("\n".join(report), flush=True)
        return False
    finally:
        release.kubectl("delete", "statefulsets,jobs", "--all")


def abort(failure: threading.ExceptHookArgs) -> None:
    """Ends the run if a thread fails: the scenarios would only wait for it."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def main() -> None:
    known = (restore, groups, members, released, tls, degraded, five, old_pods, dependency, argo_cd)
    scenarios = {it.__name__: it for it in known}
    names = sys.argv[2:] or list(scenarios)
    if os.getpid() != 1 or not set(names) <= set(scenarios):
        sys.exit(f"usage: packaging/helm/tests/cluster.sh [{' | '.join(scenarios)}]...")
    threading.excepthook = abort
    os.umask(0o022)
    run("ip", "link", "set", "lo", "up")
    machines = Machines(ControlPlane(Path(sys.argv[1])))
    machines.start()
    # The scenarios mostly wait for rollouts.
    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(lambda name: play(machines, scenarios[name]), names))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
