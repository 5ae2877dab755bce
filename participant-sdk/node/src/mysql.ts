// MySQL and MariaDB through mysql2. There `pactum.enter` begins the local transaction, and another call ends it.

import type { Dialect } from "./dialect";
import { sqlState, UsageError } from "./errors";
import { MysqlBlockClient } from "./mysql-client";
import { type MysqlConnection, own, send } from "./mysql-statement";

/** The flag of the server's status for an open transaction. */
const IN_TRANSACTION = 1;

/** A valid argument of a call needs no escapes. One that comes from another service may be anything. */
const PLAIN_TEXT = /^[ -&(-[\]-~]*$/;

export const mysql: Dialect = {
  isPostgres: false,
  send,
  // After its own timeout, the driver has only stopped waiting for the statement.
  survives: async (client: MysqlConnection, error) =>
    Object(error).code !== "PROTOCOL_SEQUENCE_TIMEOUT" && Boolean(await send(client, "DO 0").catch(sqlState)),
  status: () => undefined,
  isInTransaction: async (client: MysqlConnection) =>
    Boolean(Object((await send(client, "DO 0")).rows).serverStatus & IN_TRANSACTION),
  call(name, values) {
    // The gateway sees no parameters at MySQL.
    if (!values.every((value) => PLAIN_TEXT.test(value))) {
      throw new UsageError("a receipt or a service's pactum-enlisted is invalid");
    }
    return own(`SELECT pactum.${name}(${values.map((value) => `'${value}'`)})`);
  },
  begin({ isolation, readOnly }, isAtGateway) {
    const modes = [isolation && `ISOLATION LEVEL ${isolation}`, readOnly && "READ ONLY"].filter(Boolean);
    return [...(modes.length ? [`SET TRANSACTION ${modes}`] : []), ...(isAtGateway ? [] : ["START TRANSACTION"])];
  },
  end: (how, isAtGateway) => (isAtGateway ? `SELECT pactum.${how}()` : how.replace("_", "")),
  newClient: (owner, source, isHeld) => new MysqlBlockClient(owner, source, isHeld),
};
