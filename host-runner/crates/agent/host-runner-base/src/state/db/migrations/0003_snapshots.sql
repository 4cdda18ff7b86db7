-- The moments that an instance's disks can go back to, and the sealed file that has each.
ALTER TABLE instances ADD COLUMN snapshots TEXT NOT NULL DEFAULT '[]' CHECK (json_valid(snapshots));
