-- A Restoration as JSON, where an instance was rolled back or restored.
ALTER TABLE activity ADD COLUMN restoration TEXT;
