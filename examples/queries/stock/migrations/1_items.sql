CREATE TABLE items (name text PRIMARY KEY, pieces bigint NOT NULL CHECK (pieces >= 0));
INSERT INTO items VALUES ('lamp', 1);
