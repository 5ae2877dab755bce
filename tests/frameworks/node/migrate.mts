// Runs a migration tool with its default settings, on the database in the variable DATABASE_URL. The application knows
// only the table `lamps`. test_migration_tools.py runs this file.

import { createRequire } from "node:module";

// The libraries are loaded without their types, whose check would take longer than the test.
const require = createRequire(import.meta.url);
type Untyped = ReturnType<typeof require>;
const url = process.env.DATABASE_URL;

async function withMikroOrm(schemaGenerator: object) {
  const { EntitySchema, MikroORM } = require("@mikro-orm/postgresql");
  const properties = { id: { type: "number", primary: true } };
  const entities = [new EntitySchema({ name: "Lamp", tableName: "lamps", properties })];
  const orm = await MikroORM.init({ entities, clientUrl: url, schemaGenerator });
  await orm.schema.update().finally(() => orm.close());
}

async function withPrisma() {
  const { defineContract, postgres15, postgresDriver } = require("@prisma/orm-postgres/contract-builder");
  const { createPostgresControlClient } = require("@prisma/orm-postgres/control");
  const requiredCapabilities = [...postgres15, ...postgresDriver];
  const contract = defineContract({ requiredCapabilities }, ({ field, model, type }: Untyped) => ({
    models: { lamps: model("lamps", { fields: { id: field.column(type.Int()).id() } }) },
  }));

  const client = createPostgresControlClient({ connection: url });
  const invocation = { cwd: ".", dbGiven: true };
  const consent = { acceptDataLoss: true, answerQuestions: async () => [] };
  const options = { contract, mode: "apply", migrationsDir: "migrations", invocation, ...consent };
  const result = await client.dbUpdate(options).finally(() => client.close());
  if (!result.ok) throw new Error(JSON.stringify(result));
}

const tools: Record<string, () => Promise<void>> = {
  MikroORM: () => withMikroOrm({}),
  "MikroORM as documented": () => withMikroOrm({ ignoreSchema: ["pactum", "pactum_participant"] }),
  Prisma: withPrisma,
};
await tools[`${process.argv[2]}`]?.();
