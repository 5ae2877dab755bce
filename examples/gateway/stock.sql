CREATE TABLE items (name text PRIMARY KEY, pieces int NOT NULL CHECK (pieces >= 0));
INSERT INTO items VALUES ('lamp', 1000), ('vase', 1000), ('chair', 0);
