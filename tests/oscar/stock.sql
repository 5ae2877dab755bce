CREATE TABLE items (name text PRIMARY KEY, pieces int NOT NULL CHECK (pieces >= 0));
INSERT INTO items VALUES ('lamp', 1000000), ('vase', 1000000), ('chair', 0);
CREATE TABLE picks (customer text NOT NULL, item text NOT NULL, packed int NOT NULL DEFAULT 0);
