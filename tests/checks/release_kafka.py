"""Checks that a command sends to a real Kafka with TLS and SCRAM, and only if it trusts the broker's certificate.

Arguments: the command, and the folder with Kafka's jars. It prints how many messages the broker has stored.
"""

import os
import secrets
import shutil
import socket
import subprocess
from pathlib import Path

from gateway_stage import ENVIRONMENT, postgres, processes, report, say, start_server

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


def reserve_port() -> int:
    """While the socket is bound, Linux gives its port to no other. Kafka can still listen there."""
    reservation = processes.cleanup.enter_context(socket.socket())
    reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reservation.bind(("127.0.0.1", 0))
    return int(reservation.getsockname()[1])


def is_listening(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def start_kafka(folder: Path, jars: Path, certificates: Path) -> int:
    """Returns the port for clients, which demands TLS and a login."""
    # The server's account may not be able to read the originals.
    shutil.copytree(jars, folder / "jars")
    ports = {name: reserve_port() for name in ("clients", "brokers", "controller")}
    (folder / "kafka.properties").write_text(BROKER.format(**ports))
    keystore = (certificates / "server.key").read_text() + (certificates / "server.pem").read_text()
    (folder / "keystore.pem").write_text(keystore)
    options = {"cwd": folder, **postgres.account()}
    for path in folder, *folder.rglob("*"):
        os.chown(path, options.get("user", -1), -1)

    java = ["java", "-Xmx1g", "-XX:TieredStopAtLevel=1", "-cp", "jars/*"]
    storage = ["kafka.tools.StorageTool", "format", "-t", "cGFjdHVtLXRlc3QtMDAwMQ", "-c", "kafka.properties"]
    processes.run([*java, *storage, "--add-scram", f"SCRAM-SHA-256=[name=relay,password={PASSWORD}]"], **options)
    processes.start([*java, "kafka.Kafka", "kafka.properties"], stdout=subprocess.DEVNULL, **options)
    processes.wait_until(lambda: is_listening(ports["clients"]), "Kafka has not started.")
    return ports["clients"]


def check(command: str, jars: Path) -> int:
    folder: Path = postgres.temporary_directory()
    certificates = folder / "certs"
    processes.run([command, "ca", "server", "127.0.0.1", f"--dir={certificates}"], env=ENVIRONMENT)
    port = start_kafka(folder / "kafka", jars, certificates)
    server = start_server(folder / "postgres")
    processes.run([command, "outbox", "install", f"--database={server.url}"], env=ENVIRONMENT)
    server.sql(f"SELECT pactum_participant.publish('events', 'orders', '{BODY}')")

    def stored() -> int:
        return sum(segment.read_bytes().count(BODY.encode()) for segment in folder.glob("kafka/data/orders-*/*.log"))

    def is_sent() -> bool:
        return not server.sql("SELECT id FROM pactum_participant.outbox")

    settings = folder / "settings"
    log = folder / "relay.log"
    relay = [command, "relay", f"--database={server.url}", "--destination=events", "--at-once"]
    relay += [f"--to=kafka://127.0.0.1:{port}", f"--credentials={settings}"]
    settings.write_text(f"sasl.password: {PASSWORD}==\n")
    said = subprocess.run(relay, env=ENVIRONMENT, capture_output=True, text=True, timeout=60, check=False).stderr
    if "line 1" not in said or PASSWORD in said:
        raise processes.Failure(f"After a typo, the relay must name the line and hide the password: {said}")

    settings.write_text(LOGIN)
    with log.open("w") as output:
        processes.start(relay, env=ENVIRONMENT, stdout=output, stderr=output)
    try:
        refusal = "certificate verify failed"
        processes.wait_until(lambda: refusal in log.read_text(), "The relay has not refused an unknown authority.")
        processes.wait_until(lambda: refusal in str(server.sql(ROWS)), "The outbox does not say why its message waits.")
        if stored() or is_sent():
            raise processes.Failure("The relay has sent to a broker that it cannot trust.")
        # The relay reads the settings again when they change, and also when a file changes that they name.
        processes.run([command, "ca", "server", "127.0.0.1", f"--dir={folder}/other"], env=ENVIRONMENT)
        renewed = folder / "renewed"
        renewed.write_text(f"{LOGIN}ssl.ca.location={folder}/other/ca.pem\n")
        renewed.replace(settings)
        processes.wait_until(lambda: "file is in force" in log.read_text(), "The relay has not read its new settings.")
        shutil.copy(certificates / "ca.pem", folder / "other")
        processes.wait_until(lambda: stored() and is_sent(), "The message has not reached Kafka.")
    finally:
        say(log.read_text())
    return stored()


if __name__ == "__main__":
    report(check)
