-- What an instance has from its beginning and keeps for life.
ALTER TABLE instances ADD COLUMN macs     TEXT NOT NULL DEFAULT '[]' CHECK (json_valid(macs));
ALTER TABLE instances ADD COLUMN hardware TEXT NOT NULL DEFAULT '{}' CHECK (json_valid(hardware));
ALTER TABLE instances ADD COLUMN made_by  TEXT                       CHECK (made_by IS NULL OR json_valid(made_by));

-- Each instance keeps the address that its guest knows: on QEMU all had QEMU's default, and the microVM monitor was given one that was made
-- of the instance's id. Who has not started yet gets the latter.
UPDATE instances SET macs = json_array(CASE json_extract(launch, '$.engine.kind')
    WHEN 'qemu' THEN '52:54:00:12:34:56'
    ELSE lower('52:54:00:' || substr(id, -6, 2) || ':' || substr(id, -4, 2) || ':' || substr(id, -2, 2))
END);
