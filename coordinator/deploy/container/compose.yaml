# A system to try out Pactum with containers: a coordinator, its log, and two servers for the databases of your services.
#
#     docker compose -f coordinator/deploy/container/compose.yaml up --build --wait
#
# Services on this machine connect to http://127.0.0.1:7600, and to the databases on the ports 5433 (orders) and 5434
# (stock). There is no TLS, and the passwords are known: do not publish these ports to a network.
name: pactum

x-postgres: &postgres
  image: postgres:17
  command: [postgres, -c, max_prepared_transactions=100]
  environment:
    POSTGRES_PASSWORD: pactum
  healthcheck:
    test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres]
    interval: 2s
    retries: 30

services:
  coordinator:
    image: pactum:0.7.0
    build:
      context: ../../..
      dockerfile: coordinator/deploy/container/Dockerfile
    environment:
      PACTUM_LOG: postgres://postgres:pactum@log/postgres
      PACTUM_LISTEN: 0.0.0.0:7600
      PACTUM_ADMIN_LISTEN: 0.0.0.0:7601
      PACTUM_UNSAFE_PLAINTEXT: "true"
      PACTUM_UNSAFE_ADMIN: "true"
    ports: ["127.0.0.1:7600:7600", "127.0.0.1:7601:7601"]
    depends_on:
      log:
        condition: service_healthy
    restart: unless-stopped
    stop_grace_period: 20s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

  log:
    <<: *postgres
    volumes: ["log:/var/lib/postgresql/data"]

  orders:
    <<: *postgres
    ports: ["127.0.0.1:5433:5432"]
    volumes: ["orders:/var/lib/postgresql/data"]

  stock:
    <<: *postgres
    ports: ["127.0.0.1:5434:5432"]
    volumes: ["stock:/var/lib/postgresql/data"]

volumes:
  log:
  orders:
  stock:
