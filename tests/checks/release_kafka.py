"""Checks that a command sends to a real Kafka with TLS and SCRAM, and only if it trusts the broker's certificate.

Arguments: the command, and the folder with Kafka's jars. It prints how many messages the broker has stored.
"""

import secrets
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from kit import INHERITED, Failure, Postgres, attempt, run, say, start, until
from kit.resources import free_port, give_to_server, server_account, temporary_directory

PASSWORD = secrets.token_hex(16)
LOGIN = f"security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=relay\nsasl.password={PASSWORD}\n"
BODY = "a lamp for Ann"
ROWS = "SELECT outbox::text FROM pactum_participant.outbox"

BROKER = """\
process.roles=broker,controller
node.id=1
log.dirs=data
listeners=CLIENTS://127.0.0.1:{clients},BROKERS://127.0.0.1:{brokers},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=CLIENTS:SASL_SSL,BROKERS:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=BROKERS
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
ssl.keystore.type=PEM
ssl.keystore.location=keystore.pem
sasl.enabled.mechanisms=SCRAM-SHA-256
listener.name.clients.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
"""


def start_kafka(folder: Path, jars: Path, certificates: Path) -> int:
    """Returns the port for clients, which demands TLS and a login."""
    # The server's account may not be able to read the originals.
    shutil.copytree(jars, folder / "jars")
    ports = {name: free_port() for name in ("clients", "brokers", "controller")}
    (folder / "kafka.properties").write_text(BROKER.format(**ports))
    keystore = (certificates / "server.key").read_text() + (certificates / "server.pem").read_text()
    (folder / "keystore.pem").write_text(keystore)
    options: dict[str, Any] = {"cwd": folder, "env": INHERITED, **server_account()}
    for path in folder, *folder.rglob("*"):
        give_to_server(path)

    java = ["java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-cp", "jars/*"]
    storage = ["kafka.tools.StorageTool", "format", "-t", "cGFjdHVtLXRlc3QtMDAwMQ", "-c", "kafka.properties"]
    run([*java, *storage, "--add-scram", f"SCRAM-SHA-256=[name=relay,password={PASSWORD}]"], **options)
    start([*java, "kafka.Kafka", "kafka.properties"], ready=ports["clients"], stdout=subprocess.DEVNULL, **options)
    return ports["clients"]


def check(command: str, jars: Path) -> int:
    folder = temporary_directory()
    certificates = folder / "certs"
    run([command, "ca", "server", "127.0.0.1", f"--dir={certificates}"])
    port = start_kafka(folder / "kafka", jars, certificates)
    server = Postgres.on_disk()
    run([command, "outbox", "install", f"--database={server.url}"])
    server.psql(f"SELECT pactum_participant.publish('events', 'orders', '{BODY}')")

    def stored() -> int:
        return sum(segment.read_bytes().count(BODY.encode()) for segment in folder.glob("kafka/data/orders-*/*.log"))

    def is_sent() -> bool:
        return not server.psql("SELECT id FROM pactum_participant.outbox")

    settings = folder / "settings"
    log = folder / "relay.log"
    relay = [command, "relay", f"--database={server.url}", "--destination=events", "--at-once"]
    relay += [f"--to=kafka://127.0.0.1:{port}", f"--credentials={settings}"]
    settings.write_text(f"sasl.password: {PASSWORD}==\n")
    said = attempt(relay, timeout=60).stderr
    if "line 1" not in said or PASSWORD in said:
        raise Failure(f"After a typo, the relay must name the line and hide the password: {said}")

    settings.write_text(LOGIN)
    start(relay, log)
    try:
        refusal = "certificate verify failed"
        until("the relay refuses an unknown authority", lambda: refusal in log.read_text())
        until("the outbox says why its message waits", lambda: refusal in str(server.psql(ROWS)))
        if stored() or is_sent():
            raise Failure("The relay has sent to a broker that it cannot trust.")
        # The relay reads the settings again when they change, and also when a file changes that they name.
        run([command, "ca", "server", "127.0.0.1", f"--dir={folder}/other"])
        renewed = folder / "renewed"
        renewed.write_text(f"{LOGIN}ssl.ca.location={folder}/other/ca.pem\n")
        renewed.replace(settings)
        until("the relay has read its new settings", lambda: "file is in force" in log.read_text())
        shutil.copy(certificates / "ca.pem", folder / "other")
        until("the message has reached Kafka", lambda: stored() and is_sent())
    finally:
        say(log.read_text())
    return stored()


if __name__ == "__main__":
    print(check(sys.argv[1], Path(sys.argv[2])))
