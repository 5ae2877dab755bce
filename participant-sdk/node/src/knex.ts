// Tells a program that imports "pactum-pg/knex" what to do instead.

throw new Error('pactum-pg has no PactumClient: use knex({ client: "pg", connectionPool: wrapPool(pool) })');
