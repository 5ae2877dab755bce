"""Tests the Kubernetes manifests by applying them to a real API server, with the commands that the manual gives.

The test cluster has no node, so no pod runs.
"""

import json
import re
import secrets
import shutil
import unittest
from pathlib import Path
from typing import Any

from kit import ENVIRONMENT, LIMIT, PACTUM, ROOT, Answer, attempt, cleanup, free_port, start, temporary_directory, until

FOLDER = "coordinator/deploy/kubernetes"

#: The page and heading of each section in the manual that has installation commands. Later sections depend on earlier
#: ones.
SECTIONS = [
    ("databases/majority", "Kubernetes"),
    ("operations/install", "Kubernetes"),
    ("operations/install", "Gateway and relay"),
]


class Cluster:
    """A minimal Kubernetes cluster: etcd and the API server on 127.0.0.1.

    Its methods run shell commands in a folder that has a copy of the manifests.
    """

    def __init__(self) -> None:
        self.home = temporary_directory(in_memory=True)
        shutil.copytree(ROOT / FOLDER, self.home / FOLDER)
        path = f"{Path(PACTUM).parent}:{ENVIRONMENT['PATH']}"
        self._environment = {**ENVIRONMENT, "PATH": path, "HOME": str(self.home)}

        etcd, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self._start(
            f"etcd --listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={peers}"
            f" --initial-advertise-peer-urls={peers} --initial-cluster=default={peers}"
        )

        port, token = free_port(), secrets.token_hex(16)
        (self.home / "tokens").write_text(f"{token},admin,admin,system:masters\n")
        self.run("openssl genrsa -out accounts.key 2048")
        self._start(
            f"kube-apiserver --etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={port} --cert-dir=server"
            " --permit-address-sharing --advertise-address=127.0.0.1 --endpoint-reconciler-type=none"
            " --token-auth-file=tokens --service-account-issuer=test"
            " --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"
        )
        until("the API server has a certificate", (self.home / "server/apiserver.crt").exists)
        self.run(f"""
            kubectl config set-cluster test --server=https://127.0.0.1:{port}
            kubectl config set-cluster test --certificate-authority=server/apiserver.crt
            kubectl config set-credentials admin --token={token}
            kubectl config set-context test --cluster=test --user=admin
            kubectl config use-context test
        """)
        ready = "kubectl get --raw /readyz && kubectl get namespace default"
        until("the API server is ready", lambda: self.attempt(ready), lambda answer: answer.code == 0)

        # Create the default service account, which a controller would create in a full cluster. Then label the
        # namespace, so that the API server enforces the strictest Pod Security Standard.
        self.run("kubectl create serviceaccount default")
        self.run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")

    def attempt(self, script: str, input: str = "") -> Answer:
        return attempt(["sh", "-ec", script], input, cwd=self.home, env=self._environment, timeout=LIMIT)

    def run(self, script: str, input: str = "") -> str:
        """Runs commands that must succeed without a warning."""
        answer = self.attempt(script, input)
        assert answer.code == 0 and "Warning:" not in answer.text, f"{script}\nexits with {answer.code}:\n{answer.text}"
        return answer.text

    def objects(self, kinds: str) -> list[Any]:
        return list(json.loads(self.run(f"kubectl get {kinds} --output=json"))["items"])

    def _start(self, command: str) -> None:
        start(command.split(), self.home / f"{command.split()[0]}.log", cwd=self.home, env=self._environment)


def commands(page: str, heading: str) -> str:
    section = (ROOT / f"docs/{page}.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return "".join(re.findall("```sh\n(.*?)```", section, re.DOTALL))


def first_pod(workload: Any) -> Any:
    """Returns the first pod that Kubernetes would create for a Deployment or StatefulSet.

    The tests submit this pod too, because the API server checks a pod more strictly than a pod template.
    """
    spec = workload["spec"]
    pod = {"apiVersion": "v1", "kind": "Pod", **spec["template"]}
    pod["metadata"]["name"] = f"{workload['metadata']['name']}-0"
    for claim in spec.get("volumeClaimTemplates", []):
        name = claim["metadata"]["name"]
        pod["spec"].setdefault("volumes", []).append({"name": name, "persistentVolumeClaim": {"claimName": name}})
    return pod


class Manifests(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.addClassCleanup(cleanup.close)
        cls.cluster = cluster = Cluster()

        # Create the files that the manual's commands read. The manual tells its reader to write them first.
        (cluster.home / "database-url").write_text("postgres://shop@orders/orders")
        (cluster.home / "databases").write_text("orders=postgres://shop@orders/orders")
        (cluster.home / "to-url").write_text("nats://nats:4222")
        for page, heading in SECTIONS:
            cluster.run(commands(page, heading))
        for workload in cluster.objects("statefulsets,deployments"):
            cluster.run("kubectl create --filename=-", json.dumps(first_pod(workload)))

    def test_the_manual_applies_every_manifest(self) -> None:
        files = [file for file in (ROOT / FOLDER).rglob("*.yaml") if file.name != "kustomization.yaml"]
        self.assertGreaterEqual(len(files), 8)
        for file in files:
            self.cluster.run(f"kubectl get --filename={file.relative_to(ROOT)}")

    def test_each_pod_finds_the_files_that_it_names_in_a_secret(self) -> None:
        keys = {secret["metadata"]["name"]: secret["data"] for secret in self.cluster.objects("secrets")}
        named = 0
        for pod in self.cluster.objects("pods"):
            spec = pod["spec"]
            volumes = {each["name"]: keys[each["secret"]["secretName"]] for each in spec["volumes"] if "secret" in each}
            for container in spec["containers"] + spec.get("initContainers", []):
                mounts = {mount["mountPath"]: volumes.get(mount["name"], {}) for mount in container["volumeMounts"]}
                settings = json.dumps([container.get("args"), container.get("env")])
                for folder, file in re.findall(r'(/etc/pactum/\w+)/([^"]+)', settings):
                    self.assertIn(file, list(mounts[folder]), pod["metadata"]["name"])
                    named += 1
        self.assertGreaterEqual(named, 11)

    def test_each_job_of_prometheus_finds_a_port_of_a_pod(self) -> None:
        jobs = (ROOT / "docs/monitoring/prometheus-kubernetes.yaml").read_text()
        names = re.findall(r"_(\w+)\._tcp\.([\w-]+)\.default\.svc", jobs)
        self.assertEqual(len(names), jobs.count("job_name:"))

        services = {service["metadata"]["name"]: service["spec"] for service in self.cluster.objects("services")}
        for port, name in names:
            service = services[name]
            self.assertEqual(service["clusterIP"], "None")
            self.assertTrue(service["publishNotReadyAddresses"], "a process that fails would not be scraped")

            [number] = [each["port"] for each in service["ports"] if each["name"] == port]
            selector = ",".join(map("=".join, service["selector"].items()))
            [pod] = self.cluster.objects(f"pods --selector={selector}")
            self.assertIn(f'0.0.0.0:{number}"', json.dumps(pod["spec"]))

    def test_faulty_manifests_are_refused(self) -> None:
        right = (ROOT / FOLDER / "coordinators.yaml").read_text()
        for old, new, complaint in [
            ("readinessProbe:", "readynessProbe:", "unknown field"),
            ("containerPort: 7601", "containerPort: 76010", "must be between 1 and 65535"),
        ]:
            answer = self.cluster.attempt("kubectl apply --dry-run=server --filename=-", right.replace(old, new))
            self.assertNotEqual(answer.code, 0)
            self.assertIn(complaint, answer.text)

        pod = first_pod(self.cluster.objects("statefulsets")[0])
        pod["metadata"]["name"], pod["spec"]["securityContext"]["runAsUser"] = "root", 0
        self.assertIn("violates PodSecurity", self.cluster.attempt("kubectl create --filename=-", json.dumps(pod)).text)
