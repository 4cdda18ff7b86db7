# /data/rc.local of a Tiny Linux guest: reports what its SQLite database contains, and then commits one order
# after another. Each order is reported after its commit has returned.
exec >/dev/ttyS1 2>&1
sqlite() { /data/lib/ld-linux-x86-64.so.2 --library-path /data/lib /data/lib/sqlite3 -bail /data/shop.db; }
mkfifo /pause
{
	echo "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA wal_autocheckpoint = 50;"
	echo "CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, item BLOB UNIQUE);"
	echo "SELECT 'found ' || id || ' ' || hex(item) || ';' FROM orders;"
	echo "SELECT 'integrity ' || integrity_check || ';' FROM pragma_integrity_check;"
	while :; do
		echo "INSERT INTO orders (item) VALUES (randomblob(8));"
		echo "SELECT 'committed ' || id || ' ' || hex(item) || ';' FROM orders WHERE id = last_insert_rowid();"
		read -t 0.02 x <>/pause
	done
} | sqlite
