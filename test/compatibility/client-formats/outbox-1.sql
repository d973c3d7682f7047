CREATE TABLE "tidemark_outbox_relay" (
        one INTEGER PRIMARY KEY CHECK (one = 1), id TEXT NOT NULL DEFAULT (lower(hex(randomblob(6)))), owner TEXT, batch TEXT, ids TEXT) STRICT;
CREATE TABLE "tidemark_outbox" (
        id INTEGER PRIMARY KEY AUTOINCREMENT, kind TEXT NOT NULL DEFAULT 'record', topic TEXT NOT NULL, key BLOB, value BLOB, options TEXT,
        created_at INTEGER NOT NULL DEFAULT (CAST(unixepoch('subsec') * 1000 AS INTEGER)), error TEXT) STRICT;
CREATE INDEX "tidemark_outbox_waiting" ON "tidemark_outbox" (id) WHERE error IS NULL;
CREATE INDEX "tidemark_outbox_refused" ON "tidemark_outbox" (topic, key) WHERE error IS NOT NULL;
INSERT INTO tidemark_outbox VALUES (1, 'record', 'orders', X'616461', X'3330', '{"headers":[["text","ü"],["bytes",{"base64":"/w=="}]]}', 1799539962134, NULL);
INSERT INTO tidemark_outbox VALUES (2, 'job', 'emails', NULL, X'68656C6C6F', '{"id":"receipt","group":"mailers"}', 1799539962141, NULL);
INSERT INTO tidemark_outbox VALUES (3, 'start', 'workflow.order', X'61', X'3330', '{"version":1}', 1799539962146, NULL);
INSERT INTO tidemark_outbox VALUES (4, 'signal', 'workflow.order', X'61', X'226361726422', '{"version":1,"event":"paid","dedupe":"payment"}', 1799539962148, NULL);
INSERT INTO tidemark_outbox_relay VALUES (1, 'b22acb7f3044', '5f0c1e9a7b3d24681357ace0', '9d2b6e41c07f83a5be1204d6', '[1,2]');
