-- The FieldVersions of a record as JSON, once it has been edited.
ALTER TABLE shared_records ADD COLUMN field_versions TEXT;
-- One row: the UUID under which this app edits the records.
CREATE TABLE author (id BLOB NOT NULL) STRICT;
INSERT INTO author VALUES (randomblob(16));
